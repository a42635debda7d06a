apiVersion: v2
name: web
description: A page, a web server that shows it, a Service, hooks and a test
version: 0.1.0

apiVersion: v2
name: operator
description: What an operator's chart has besides its Deployment.
version: 0.1.0

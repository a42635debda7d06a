apiVersion: v2
name: store
description: A StatefulSet with claims, an autoscaler, a network policy and a hook Job
version: 0.1.0

apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: minimal}
value: 1
probes:
- metadata: {name: system-node-critical}
- {metadata: {name: system-node-critical}, value: 2000001000, globalDefault: true}
- {value: 1000000001, preemptionPolicy: Always}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: full}
value: 1000
globalDefault: true
description: For most pods.
preemptionPolicy: Never

apiVersion: v1
kind: ConfigMap
metadata: {name: minimal}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: full}
data: {a: b}
binaryData: {c: AAE=}
probes:
- data: {c: d}
- data: {..a: d}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: sealed}
immutable: true
data: {a: b}

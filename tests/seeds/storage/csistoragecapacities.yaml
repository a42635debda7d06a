apiVersion: storage.k8s.io/v1
kind: CSIStorageCapacity
metadata: {name: minimal}
storageClassName: fast
probes:
- nodeTopology: {matchLabels: {beta.kubernetes.io/os: a}, matchExpressions: [{key: beta.kubernetes.io/arch, operator: Exists}]}
- {capacity: "-1", storageClassName: slow}
---
apiVersion: storage.k8s.io/v1
kind: CSIStorageCapacity
metadata: {name: full}
storageClassName: slow
nodeTopology: {matchLabels: {a: b}, matchExpressions: [{key: c, operator: In, values: [d]}]}
capacity: 1Ti
maximumVolumeSize: 1Gi

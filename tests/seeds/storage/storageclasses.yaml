apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: minimal}
provisioner: example.com/disk
probes:
- {provisioner: null, parameters: {"": a}, reclaimPolicy: Recycle}
- allowedTopologies: [{matchLabelExpressions: [{key: beta.kubernetes.io/os, values: [a]}]}]
- allowedTopologies: [{matchLabelExpressions: [{key: a, values: [b, b]}, {key: a}]}, {matchLabelExpressions: [{key: a}]}]
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: full, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: csi.example.com
parameters: {type: ssd}
reclaimPolicy: Retain
mountOptions: [ro]
allowVolumeExpansion: true
volumeBindingMode: WaitForFirstConsumer
allowedTopologies: [{matchLabelExpressions: [{key: example.com/zone, values: [a]}]}]

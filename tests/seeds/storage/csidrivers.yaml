apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: minimal}
spec: {}
probes:
- spec: {tokenRequests: [{audience: a}]}
- spec: {tokenRequests: [{expirationSeconds: 599}, {}, {audience: a, expirationSeconds: 4294967297}]}
- spec: {attachRequired: false, volumeLifecycleModes: [Long], nodeAllocatableUpdatePeriodSeconds: 9, serviceAccountTokenInSecrets: false}
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: full}
spec:
  attachRequired: false
  podInfoOnMount: true
  storageCapacity: true
  requiresRepublish: true
  seLinuxMount: true
  preventPodSchedulingIfMissing: true
  fsGroupPolicy: File
  volumeLifecycleModes: [Ephemeral, Persistent]
  tokenRequests: [{audience: vault, expirationSeconds: 600}]
  serviceAccountTokenInSecrets: true
  nodeAllocatableUpdatePeriodSeconds: 10

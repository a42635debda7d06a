apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: minimal}
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: full}
spec:
  holderIdentity: a
  leaseDurationSeconds: 15
  acquireTime: "2020-01-01T00:00:00.000001Z"
  renewTime: "2020-01-01T00:00:10.000001Z"
  leaseTransitions: 1
  strategy: OldestEmulationVersion
  preferredHolder: b

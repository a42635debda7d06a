apiVersion: federation.quorate.io/v1alpha1
kind: Placement
metadata: {namespace: shop, name: shop}
spec:
  strategy: Divide
  clusterGroups:
  - names: [eu]
  - selector: {matchLabels: {tier: cloud}}
  placeByFit: true
  moveClaims: true
  reuseClaims: true
  imageRegistries:
  - {clusters: {names: [us]}, from: far.example, to: near.example/far}
  healthCheckExprs:
  - {apiVersion: example.com/v1, kind: Stream, inProgress: status.busy, failed: status.broken, current: status.running}

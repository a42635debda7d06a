apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: minimal}
spec: {}
probes:
- spec: {selectors: [{}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}]}
- spec: {extendedResourceName: requests.kubernetes.io/a}
- spec: {selectors: [{}], config: [{}, {opaque: {driver: A_, parameters: [1]}}, {opaque: {}}]}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: full}
spec:
  selectors: [{cel: {expression: "true"}}]
  config: [{opaque: {driver: gpu.example.com, parameters: {mode: fast}}}]
  extendedResourceName: example.com/gpu

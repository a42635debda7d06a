apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: minimal}
spec: {spec: {}}
probes:
- spec: {metadata: {name: a}}
- spec: {spec: {devices: {requests: [{name: a, exactly: {deviceClassName: gpu, adminAccess: true}}]}}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: full}
spec:
  metadata: {labels: {a: b}, annotations: {c: d}}
  spec:
    devices:
      requests: [{name: a, firstAvailable: [{name: b, deviceClassName: gpu}]}]
      constraints: [{matchAttribute: example.com/numa}]
      config: [{opaque: {driver: gpu.example.com, parameters: {mode: fast}}}]

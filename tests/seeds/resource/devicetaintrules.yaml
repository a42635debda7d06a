apiVersion: resource.k8s.io/v1
kind: DeviceTaintRule
metadata: {name: minimal}
spec: {taint: {key: broken, effect: NoSchedule}}
probes:
- spec: {deviceSelector: {driver: "", pool: "", device: a.b}, taint: {effect: Never}}
- status: {conditions: [{observedGeneration: -1}, {status: Maybe, reason: "a,"}]}
---
apiVersion: resource.k8s.io/v1
kind: DeviceTaintRule
metadata: {name: full}
spec:
  deviceSelector: {driver: gpu.example.com, pool: rack/a, device: d0}
  taint: {key: example.com/broken, value: fan, effect: NoExecute, timeAdded: "2020-01-01T00:00:00Z"}
status:
  conditions: [{type: Ready, status: "True", observedGeneration: 1, lastTransitionTime: "2020-01-01T00:00:00Z", reason: Done, message: done}]

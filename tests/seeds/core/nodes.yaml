apiVersion: v1
kind: Node
metadata: {name: minimal}
spec: {podCIDR: 192.168.7.0/24}
probes:
- metadata: {annotations: {scheduler.alpha.kubernetes.io/taints: '[{"key":"a"}]'}}
- metadata: {annotations: {scheduler.alpha.kubernetes.io/preferAvoidPods: '{"preferAvoidPods":[{},{"podSignature":{"podController":{"controller":false}}}]}'}}
- metadata: {annotations: {scheduler.alpha.kubernetes.io/preferAvoidPods: '1'}}
- spec: {podCIDR: 192.168.7.0/24, podCIDRs: [192.168.8.0/24]}
- spec: {podCIDRs: [192.168.7.0/24, x]}
- spec: {taints: [{key: a, effect: NoExecute}, {key: a, effect: NoExecute}]}
- status: {declaredFeatures: [B, A, A, c], nodeInfo: {swap: {capacity: 0}}}
---
apiVersion: v1
kind: Node
metadata: {name: full, labels: {node-role.kubernetes.io/worker: "", kubernetes.io/role: edge}}
spec:
  podCIDRs: [192.168.9.0/24, "fd09::/64"]
  providerID: cloud://1
  externalID: one
  unschedulable: true
  taints: [{key: a, value: b, effect: NoSchedule, timeAdded: "2020-01-01T00:00:00Z"}]
  configSource: {configMap: {name: a}}
status:
  phase: Running
  capacity: {cpu: 2, pods: 10}
  allocatable: {cpu: 1, example.com/gpu: 1}
  addresses: [{type: InternalIP, address: 10.0.0.1}, {type: ExternalIP, address: 192.0.2.1}]
  conditions: [{type: Ready, status: "True", reason: R, message: m, lastHeartbeatTime: "2020-01-01T00:00:00Z", lastTransitionTime: "2020-01-01T00:00:00Z"}]
  daemonEndpoints: {kubeletEndpoint: {Port: 10250}}
  nodeInfo: {architecture: arm64, kernelVersion: "6.1", osImage: Linux, kubeletVersion: v1, containerRuntimeVersion: r, swap: {capacity: 1}}
  images: [{names: [a], sizeBytes: 1}]
  volumesInUse: [a]
  volumesAttached: [{name: a, devicePath: /dev/a}]
  runtimeHandlers: [{name: a, features: {recursiveReadOnlyMounts: true, userNamespaces: true}}]
  features: {supplementalGroupsPolicy: true}
  declaredFeatures: [One, Two/part]
  config: {error: e}

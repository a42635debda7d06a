apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: minimal}
spec:
  driver: gpu.example.com
  pool: {name: rack/a, generation: 1, resourceSliceCount: 1}
  nodeName: n1
probes:
- spec: {driver: GPU.example.com, pool: {name: b}}
- spec: {allNodes: true, perDeviceNodeSelection: false, nodeSelector: {}}
- spec: {devices: [{name: d, allNodes: true}, {name: d}], sharedCounters: [{}]}
- spec: {sharedCounters: [{name: s, counters: {c0: {}, c1: {}, c2: {}, c3: {}, c4: {}, c5: {}, c6: {}, c7: {}, c8: {}, c9: {}, c10: {}, c11: {}, c12: {}, c13: {}, c14: {}, c15: {}, c16: {}, c17: {}, c18: {}, c19: {}, c20: {}, c21: {}, c22: {}, c23: {}, c24: {}, c25: {}, c26: {}, c27: {}, c28: {}, c29: {}, c30: {}, c31: {}, c32: {}}}]}
- spec: {devices: [{name: d, capacity: {c0: {}, c1: {}, c2: {}, c3: {}, c4: {}, c5: {}, c6: {}, c7: {}, c8: {}, c9: {}, c10: {}, c11: {}, c12: {}, c13: {}, c14: {}, c15: {}, c16: {}, c17: {}, c18: {}, c19: {}, c20: {}, c21: {}, c22: {}, c23: {}, c24: {}, c25: {}, c26: {}, c27: {}, c28: {}, c29: {}, c30: {}, c31: {}, c32: {}}}]}
- spec: {devices: [{name: d, attributes: {/: {int: 1, version: 1.02.3}}}, {name: e, attributes: {a: {ints: [1]}}}]}
- spec: {devices: [{name: d, bindingConditions: [A, A], bindingFailureConditions: [A], consumesCounters: [{}, {}, {}]}]}
- spec: {devices: [{name: d, taints: [{key: k, effect: None}]}]}
- spec: {devices: [{name: d, allowMultipleAllocations: true, capacity: {c: {value: 8, requestPolicy:
    {validValues: [1], validRange: {}}}}}]}
- spec: {devices: [{name: d, allowMultipleAllocations: true, capacity: {c: {value: 8, requestPolicy:
    {validValues: [1]}}}}]}
- spec: {devices: [{name: d, allowMultipleAllocations: true, capacity: {c: {value: 8, requestPolicy:
    {default: 3, validValues: [9, 500m, 500m, 2, 2]}}}}]}
- spec: {devices: [{name: d, allowMultipleAllocations: true, capacity: {c: {value: 8, requestPolicy:
    {default: 1, validRange: {}}}}}]}
- spec: {devices: [{name: d, allowMultipleAllocations: true, capacity: {c: {value: 8, requestPolicy:
    {default: 1, validRange: {min: 10, max: 9, step: 2}}}}}]}
- spec: {devices: [{name: d, allowMultipleAllocations: true, capacity: {c: {value: 8, requestPolicy:
    {default: 5, validRange: {min: 1, max: 4, step: 0}}}}}]}
- spec: {devices: [{name: d, allowMultipleAllocations: true, capacity: {c: {value: 8, requestPolicy:
    {default: 1, validRange: {min: 1u}}}}}]}
- spec: {devices: [{name: d, allowMultipleAllocations: true, capacity: {c: {value: 8, requestPolicy:
    {default: 1, validRange: {min: 100m, step: 200m}}}}}]}
- spec: {devices: [{name: d, allowMultipleAllocations: true, capacity: {c: {value: 8, requestPolicy:
    {default: 1, validRange: {min: -1, step: 1}}}}}]}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: attributes}
spec:
  driver: gpu.example.com
  pool: {name: rack/a, generation: 1, resourceSliceCount: 1}
  nodeSelector: {nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, values: [n1]}]}]}
  devices:
  - name: d0
    attributes: {cores: {int: 8}, fast: {bool: true}, example.com/model: {string: a}, firmware: {version: 1.2.3-rc.1+b7}}
    taints: [{key: broken, value: fan, effect: NoSchedule, timeAdded: "2020-01-01T00:00:00Z"}]
    bindsToNode: true
    bindingConditions: [Attached]
    bindingFailureConditions: [Failed]
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: ranges}
spec:
  driver: gpu.example.com
  pool: {name: rack/a, generation: 1, resourceSliceCount: 1}
  perDeviceNodeSelection: true
  devices:
  - name: d0
    nodeName: n1
    allowMultipleAllocations: true
    capacity: {memory: {value: 8Gi, requestPolicy: {default: 2Gi, validRange: {min: 1Gi, max: 4Gi, step: 1Gi}}}}
    consumesCounters: [{counterSet: s, counters: {memory: {value: 1Gi}}}]
probes:
- spec: {devices: [{name: d, nodeName: ""}, {name: e, nodeName: n1, allNodes: true}]}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: values}
spec:
  driver: gpu.example.com
  pool: {name: rack/a, generation: 1, resourceSliceCount: 1}
  allNodes: true
  devices:
  - name: d0
    allowMultipleAllocations: true
    capacity: {lanes: {value: "8", requestPolicy: {default: "2", validValues: ["2", "4"]}}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: counters}
spec:
  driver: gpu.example.com
  pool: {name: rack/a, generation: 1, resourceSliceCount: 1}
  allNodes: true
  sharedCounters: [{name: s, counters: {memory: {value: 8Gi}}}]

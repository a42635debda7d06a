apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: minimal}
spec: {devices: {requests: [{name: a, exactly: {deviceClassName: gpu}}]}}
probes:
- spec: {devices: {requests: [{name: a, exactly: {deviceClassName: gpu, adminAccess: true}}]}}
- spec: {devices: {requests: [{name: a}, {name: a, exactly: {}, firstAvailable: [{}]}]}}
- spec: {devices: {requests: [{name: a, firstAvailable: [{}, {}, {}, {}, {}, {}, {}, {}, {}]}]}}
- spec: {devices: {requests: [{name: a, exactly: {allocationMode: All, count: 2, tolerations: [{operator: Exists, value: v}]}}]}}
- spec: {devices: {constraints: [{requests: [b, a/b, a/b/c, b]}, {matchAttribute: /}, {distinctAttribute: numa}]}}
- status: {reservedFor: [{uid: u}, {uid: u}]}
- status: {devices: [{driver: gpu.example.com, pool: rack/a, device: d0, networkData: {ips: [10.0.0.1, "2001:DB8::1/64", 010.0.0.1/8]}}]}
- status: {allocation: {devices: {results: [{request: a, driver: gpu.example.com, pool: rack/a, device: d0, adminAccess: true}]}}}
- status: {allocation: {devices: {results: [{request: b, pool: a//b, device: d, shareID: x, bindingConditions: [A]}]}}}
- status: {allocation: {devices: {results: [{request: a, driver: A_, pool: a/B, device: D, tolerations: [{effect: X}]}]}}}
- status: {allocation: {devices: {config: [{}, {source: X, requests: [a, a], opaque: {}}]}, nodeSelector: {}}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: exact}
spec:
  devices:
    requests:
    - name: a
      exactly:
        deviceClassName: gpu
        selectors: [{cel: {expression: "true"}}]
        allocationMode: ExactCount
        count: 2
        adminAccess: false
        tolerations: [{key: broken, operator: Equal, value: fan, effect: NoExecute, tolerationSeconds: 5}]
        capacity: {requests: {memory: 1Gi}}
    constraints: [{requests: [a], matchAttribute: example.com/numa}]
    config: [{requests: [a], opaque: {driver: gpu.example.com, parameters: {mode: fast}}}]
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: choices}
spec:
  devices:
    requests:
    - name: a
      firstAvailable:
      - name: big
        deviceClassName: gpu
        selectors: [{cel: {expression: "true"}}]
        allocationMode: All
        tolerations: [{operator: Exists}]
        capacity: {requests: {memory: 1Gi}}
    constraints: [{requests: [a/big], distinctAttribute: example.com/numa}]
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: allocated}
spec: {devices: {requests: [{name: a, exactly: {deviceClassName: gpu}}]}}
status:
  allocation:
    devices:
      results:
      - {request: a, driver: gpu.example.com, pool: rack/a, device: d0, shareID: 7d1f0e5e-0000-4000-8000-000000000000,
         tolerations: [{key: broken}], bindingConditions: [Attached], bindingFailureConditions: [Failed],
         consumedCapacity: {memory: 1Gi}}
      config: [{source: FromClaim, requests: [a], opaque: {driver: gpu.example.com, parameters: {mode: fast}}}]
    nodeSelector: {nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, values: [n1]}]}]}
    allocationTimestamp: "2020-01-01T00:00:00Z"
  reservedFor: [{apiGroup: batch, resource: jobs, name: j, uid: u}]
  devices:
  - {driver: gpu.example.com, pool: rack/a, device: d0, shareID: 7d1f0e5e-0000-4000-8000-000000000000, data: {a: b},
     conditions: [{type: Ready, status: "True", observedGeneration: 1, lastTransitionTime: "2020-01-01T00:00:00Z", reason: Done, message: done}],
     networkData: {interfaceName: eth1, ips: [10.0.0.1/24], hardwareAddress: "02:00:00:00:00:01"}}
probes:
- status: {allocation: null, reservedFor: null}
- status: {allocation: {nodeSelector: null}}

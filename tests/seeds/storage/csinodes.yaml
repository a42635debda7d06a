apiVersion: storage.k8s.io/v1
kind: CSINode
metadata: {name: minimal}
spec: {}
---
apiVersion: storage.k8s.io/v1
kind: CSINode
metadata: {name: full}
spec: {drivers: [{name: csi.example.com, nodeID: i-1, topologyKeys: [example.com/zone], allocatable: {count: 8}}]}
status: {storageHealth: [{name: csi.example.com}]}
probes:
- spec: {drivers: [{name: csi.example.com, topologyKeys: [a, a], allocatable: {count: -1}}]}

apiVersion: apps/v1
kind: ControllerRevision
metadata: {name: minimal}
data: {a: 1}
revision: 1
probes:
- {data: null, revision: -1}
- data: [1]
- data: {b: 2}
---
apiVersion: apps/v1
kind: ControllerRevision
metadata: {name: owned, ownerReferences: [{apiVersion: apps/v1, kind: DaemonSet, name: d, uid: u, controller: true}]}
data: {a: 1}
revision: 2
mutate: false

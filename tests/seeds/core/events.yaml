apiVersion: v1
kind: Event
metadata: {name: minimal}
involvedObject: {namespace: seeds}
---
apiVersion: v1
kind: Event
metadata: {name: counted}
involvedObject: {apiVersion: v1, kind: Pod, namespace: seeds, name: a, uid: u, resourceVersion: "1", fieldPath: spec}
type: Warning
reason: Failed
message: " it failed "
source: {component: c, host: h}
count: 2
firstTimestamp: "2020-01-01T00:00:00Z"
lastTimestamp: "2020-01-01T00:00:00Z"
---
apiVersion: v1
kind: Event
metadata: {name: series}
involvedObject: {namespace: other}
related: {kind: Node, name: a}
reportingComponent: example.com/c
reportingInstance: i
eventTime: "2020-01-01T00:00:00.000001Z"
type: Normal
action: Start
reason: Started
series: {count: 2, lastObservedTime: "2020-01-02T00:00:00.000001Z"}

apiVersion: events.k8s.io/v1
kind: Event
metadata: {name: minimal}
regarding: {namespace: seeds}
reportingController: c
reportingInstance: i
eventTime: "2020-01-01T00:00:00.000001Z"
type: Normal
action: Start
reason: Started
probes:
- {deprecatedCount: 1, deprecatedSource: {host: h}, deprecatedFirstTimestamp: "2020-01-01T00:00:00Z"}
---
apiVersion: events.k8s.io/v1
kind: Event
metadata: {name: series}
regarding: {kind: Pod, namespace: seeds, name: a}
related: {kind: Node, name: a}
note: done
reportingController: example.com/c
reportingInstance: i
eventTime: "2020-01-01T00:00:00.000001Z"
type: Normal
action: Start
reason: Started
series: {count: 2, lastObservedTime: "2020-01-02T00:00:00.000001Z"}

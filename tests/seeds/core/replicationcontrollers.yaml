apiVersion: v1
kind: ReplicationController
metadata: {name: minimal}
spec: {template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: "app:1"}]}}}
probes:
- spec: {template: {spec: {restartPolicy: Never, activeDeadlineSeconds: 1}}}
- spec: {template: {spec: {nodeSelector: {beta.kubernetes.io/os: linux}}}}
---
apiVersion: v1
kind: ReplicationController
metadata: {name: full, annotations: {non-convertible.kubernetes.io/spec.selector: a}}
spec: {replicas: 3, minReadySeconds: 5, selector: {a: b}, template: {metadata: {labels: {a: b, c: d}}, spec: {containers: [{name: c, image: "app:1"}]}}}
status:
  replicas: 3
  fullyLabeledReplicas: 3
  readyReplicas: 2
  availableReplicas: 1
  observedGeneration: 1
  conditions: [{type: ReplicaFailure, status: "True", reason: R, message: m, lastTransitionTime: "2020-01-01T00:00:00Z"}]
probes:
- spec: {selector: {c: d}}

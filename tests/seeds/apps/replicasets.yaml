apiVersion: apps/v1
kind: ReplicaSet
metadata: {name: minimal}
spec:
  selector: {matchLabels: {app: a}}
  template: {metadata: {labels: {app: a}}, spec: {containers: [{name: c, image: "i:1"}]}}
probes:
- spec: {selector: null}
- spec: {selector: {matchExpressions: [{key: app, operator: Near}]}}
- spec: {selector: {matchExpressions: [{key: app, operator: In, values: [a]}]}}
- spec: {template: {spec: {restartPolicy: Never, activeDeadlineSeconds: 5}}}
- spec: {template: {spec: {nodeSelector: {beta.kubernetes.io/os: linux}}}}
---
apiVersion: apps/v1
kind: ReplicaSet
metadata: {name: full}
spec:
  selector: {matchLabels: {app: a}}
  template: {metadata: {labels: {app: a}}, spec: {containers: [{name: c, image: "i:1"}]}}
  replicas: 3
  minReadySeconds: 5
status: {observedGeneration: 1, replicas: 3, fullyLabeledReplicas: 3, readyReplicas: 2, availableReplicas: 1, terminatingReplicas: 1,
  conditions: [{type: Available, status: "True", reason: Fine, message: fine, lastTransitionTime: "2020-01-01T00:00:00Z"}]}
probes:
- status: {terminatingReplicas: -1, availableReplicas: 4}

apiVersion: apps/v1
kind: DaemonSet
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
- spec: {updateStrategy: {type: OnDelete}}
- spec: {updateStrategy: {rollingUpdate: {maxSurge: -1, maxUnavailable: 101%}}}
- metadata: {annotations: {deprecated.daemonset.template.generation: "7"}}
- metadata: {annotations: {deprecated.daemonset.template.generation: many}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: full}
spec:
  selector: {matchLabels: {app: a}}
  template: {metadata: {labels: {app: a}}, spec: {containers: [{name: c, image: "i:1"}]}}
  minReadySeconds: 5
  revisionHistoryLimit: 2
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 10%, maxUnavailable: 0}}
status: {observedGeneration: 1, currentNumberScheduled: 3, numberMisscheduled: 1, desiredNumberScheduled: 4, numberReady: 2, updatedNumberScheduled: 1,
  numberAvailable: 1, numberUnavailable: 3, collisionCount: 2, conditions: [{type: Available, status: "True", reason: Fine, message: fine, lastTransitionTime: "2020-01-01T00:00:00Z"}]}
probes:
- status: {collisionCount: 1, numberReady: -1, numberAvailable: -1}

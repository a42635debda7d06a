apiVersion: apps/v1
kind: Deployment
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
- spec: {strategy: {type: Slow}}
- spec: {strategy: {rollingUpdate: {maxSurge: 0%, maxUnavailable: 0}}}
- spec: {strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: "5"}}}
- spec: {strategy: {rollingUpdate: {maxSurge: 200%, maxUnavailable: 101%}}}
- metadata: {annotations: {deprecated.deployment.rollback.to: "-1"}}
- metadata: {annotations: {deprecated.deployment.rollback.to: "+2"}}
- metadata: {annotations: {deprecated.deployment.rollback.to: last}}
- {subresource: scale, spec: {replicas: -1}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: full}
spec:
  selector: {matchLabels: {app: a}}
  template: {metadata: {labels: {app: a}}, spec: {containers: [{name: c, image: "i:1"}]}}
  replicas: 3
  paused: true
  minReadySeconds: 5
  revisionHistoryLimit: 2
  progressDeadlineSeconds: 60
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 10%}}
status: {observedGeneration: 1, replicas: 3, updatedReplicas: 2, readyReplicas: 2, availableReplicas: 1, unavailableReplicas: 2, terminatingReplicas: 1,
  collisionCount: 0, conditions: [{type: Available, status: "True", reason: Fine, message: fine, lastTransitionTime: "2020-01-01T00:00:00Z", lastUpdateTime: "2020-01-01T00:00:00Z"}]}
probes:
- status: {collisionCount: null, terminatingReplicas: -1, replicas: 1}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: re.create}
spec:
  selector: {matchLabels: {app: a}}
  template: {metadata: {labels: {app: a}}, spec: {containers: [{name: c, image: "i:1"}]}}
  strategy: {type: Recreate}
mutate: false

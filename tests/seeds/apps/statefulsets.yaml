apiVersion: apps/v1
kind: StatefulSet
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
- spec: {updateStrategy: {type: RollingUpdate, rollingUpdate: null}}
- spec: {updateStrategy: {type: OnDelete, rollingUpdate: {partition: 1}}}
- spec: {updateStrategy: {type: Recreate}}
- spec: {revisionHistoryLimit: -1, template: {spec: {hostname: Not_One, subdomain: Not_One}}}
- spec: {serviceName: a.b}
- spec: {template: {spec: {containers: [{name: c}]}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: full}
spec:
  selector: {matchLabels: {app: a}}
  template: {metadata: {labels: {app: a}}, spec: {containers: [{name: c, image: "i:1"}]}}
  replicas: 3
  serviceName: web
  podManagementPolicy: Parallel
  minReadySeconds: 5
  revisionHistoryLimit: 2
  ordinals: {start: 1}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Retain}
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 1, maxUnavailable: 50%}}
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
status: {observedGeneration: 1, replicas: 3, readyReplicas: 2, currentReplicas: 2, updatedReplicas: 1, availableReplicas: 1, currentRevision: a,
  updateRevision: b, collisionCount: 2, conditions: [{type: Available, status: "True", reason: Fine, message: fine, lastTransitionTime: "2020-01-01T00:00:00Z"}]}
probes:
- spec: {template: {spec: {containers: [{name: c, image: i, volumeMounts: [{name: data, mountPath: /a}, {name: other, mountPath: /b}]}]}}}
- spec: {template: {spec: {volumes: [{name: data, nfs: {}}, {name: b, hostPath: {}}]}}}
- spec: {volumeClaimTemplates: [{metadata: {name: data}}]}
- spec: {volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100m}}}}]}
- status: {currentReplicas: 4, availableReplicas: 3, collisionCount: 1}

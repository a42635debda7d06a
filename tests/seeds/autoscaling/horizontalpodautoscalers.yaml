apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: minimal}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  maxReplicas: 5
probes:
- spec: {minReplicas: 0}
- spec: {maxReplicas: -1}
- spec: {scaleTargetRef: {apiVersion: v1}}
- spec: {scaleTargetRef: {apiVersion: v1, kind: ReplicationController}}
- spec: {scaleTargetRef: {apiVersion: a/b/c, name: ..}}
- spec: {behavior: {}}
- spec: {behavior: {scaleUp: {policies: []}}}
- spec: {behavior: {scaleUp: {stabilizationWindowSeconds: 3601, selectPolicy: Any, tolerance: "-1", policies: [{periodSeconds: 1801}]}}}
- spec: {metrics: [{type: Pods, pods: {}, resource: {}}]}
- spec: {metrics: [{type: Object, object: {target: {type: Value}}}, {type: ContainerResource, containerResource: {name: gpu, target: {type: Value}}}]}
- spec: {metrics: [{type: External, external: {metric: {name: m}, target: {type: Value, value: "0", averageValue: "1"}}}]}
- metadata: {annotations: {autoscaling.alpha.kubernetes.io/metrics: "[]"}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: resources}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  maxReplicas: 5
  metrics:
  - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}
  - {type: ContainerResource, containerResource: {name: memory, container: c, target: {type: AverageValue, averageValue: 1Gi}}}
  behavior:
    scaleDown: {stabilizationWindowSeconds: 60, selectPolicy: Min, tolerance: 50m, policies: [{type: Pods, value: 1, periodSeconds: 30}]}
status:
  observedGeneration: 1
  lastScaleTime: "2020-01-01T00:00:00Z"
  currentReplicas: 2
  desiredReplicas: 3
  conditions: [{type: AbleToScale, status: "True", reason: Fine, message: a < b, lastTransitionTime: "2020-01-01T00:00:00Z", observedGeneration: 1}]
  currentMetrics:
  - {type: Resource, resource: {name: cpu, current: {averageUtilization: 70, averageValue: 700m}}}
  - {type: ContainerResource, containerResource: {name: memory, container: c, current: {averageUtilization: 5}}}
probes:
- status: {currentReplicas: -1, conditions: [{type: A, status: "True", observedGeneration: -1}]}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: custom}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  maxReplicas: 5
  minReplicas: 0
  metrics:
  - {type: Object, object: {describedObject: {apiVersion: v1, kind: Service, name: s}, metric: {name: hits}, target: {type: AverageValue, averageValue: 2k}}}
  - type: External
    external: {metric: {name: queue, selector: {matchLabels: {a: b}, matchExpressions: [{key: c, operator: Exists}]}}, target: {type: Value, value: "30"}}
  - {type: Pods, pods: {metric: {name: packets}, target: {type: AverageValue, averageValue: 1k}}}
status:
  desiredReplicas: 1
  currentMetrics:
  - {type: Object, object: {describedObject: {kind: Service, name: s}, metric: {name: hits}, current: {averageValue: 1k}}}
  - {type: External, external: {metric: {name: queue}, current: {value: "7"}}}
  - {type: Pods, pods: {metric: {name: packets}, current: {averageValue: "9"}}}
---
apiVersion: autoscaling/v1
kind: HorizontalPodAutoscaler
metadata: {name: first}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  maxReplicas: 5
  minReplicas: 2
  targetCPUUtilizationPercentage: 50
status: {observedGeneration: 1, lastScaleTime: "2020-01-01T00:00:00Z", currentReplicas: 2, desiredReplicas: 3, currentCPUUtilizationPercentage: 90}
probes:
- metadata: {annotations: {autoscaling.alpha.kubernetes.io/metrics: '[{"type":"Pods","pods":{"metricName":"m","targetAverageValue":"1000"}}]'}}
- metadata: {annotations: {autoscaling.alpha.kubernetes.io/metrics: '[{"type":"Object","object":{"target":{"kind":"K","name":"n"},"metricName":"m","averageValue":"1"}}]'}}
- metadata: {annotations: {autoscaling.alpha.kubernetes.io/metrics: '[{"type":"Resource","resource":{"name":"memory"}}]'}}
- metadata: {annotations: {autoscaling.alpha.kubernetes.io/metrics: '[{"type":7}]'}}
- metadata: {annotations: {autoscaling.alpha.kubernetes.io/metrics: 'nonsense'}}
- metadata: {annotations: {autoscaling.alpha.kubernetes.io/behavior: '{"scaleUp":{"policies":[{"type":"Pods","value":1,"periodSeconds":5}]}}'}}
- metadata: {annotations: {autoscaling.alpha.kubernetes.io/behavior: '{"ScaleUp":{}}'}}
- metadata: {annotations: {autoscaling.alpha.kubernetes.io/behavior: '{}'}}
- {metadata: {annotations: {autoscaling.alpha.kubernetes.io/conditions: '[{"type":"A","status":"True"}]'}}, status: {desiredReplicas: 1}}

# Server-side apply: list types, defaulted keys, atomic fields, subresources, versions.
- {name: create, do: "PATCH /apis/apps/v1/~/deployments/d?fieldManager=a", type: apply,
   body: &whole {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {replicas: 2, selector: {matchLabels: {a: a}}, template: {
     metadata: {labels: {a: a}, finalizers: [x.io/a], creationTimestamp: null}, spec: {nodeSelector: {a: a}, containers: [
       {name: a, image: a, args: [a], ports: [{containerPort: 1}], resources: {limits: {cpu: 0.5}}}, {name: b, image: b}]}}}}}
- {name: the same again, do: "PATCH /apis/apps/v1/~/deployments/d?fieldManager=a", type: apply, body: *whole }

- {name: a defaulted key, do: &pod "PATCH /apis/apps/v1/~/deployments/d?fieldManager=b&dryRun=All", type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {spec: {containers: [{name: a, ports: [{containerPort: 1, protocol: TCP, name: p}]}]}}}}}
- {name: another key, do: *pod, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {spec: {containers: [{name: a, ports: [{containerPort: 1, protocol: UDP}]}]}}}}}
- {name: a key twice by default, do: *pod, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {spec: {containers: [{name: a, ports: [{containerPort: 2}, {containerPort: 2, protocol: TCP}]}]}}}}}
- {name: half a key, do: *pod, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {spec: {containers: [{name: a, ports: [{protocol: UDP}]}]}}}}}
- {name: no key, do: *pod, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {spec: {containers: [{image: a}]}}}}}
- {name: a null element, do: *pod, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {spec: {containers: [null]}}}}}
- {name: another order, do: *pod, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {spec: {containers: [{name: b}, {name: c, image: c}, {name: a}]}}}}}
- {name: an atomic list, do: *pod, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {spec: {containers: [{name: a, args: [b]}]}}}}}
- {name: an atomic map, do: *pod, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {spec: {nodeSelector: {b: b}}}}}}
- {name: null for a field of another, do: *pod, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {spec: {containers: [{name: a, image: null}]}}}}}
- {name: null for a list, do: *pod, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {spec: {containers: null}}}}}
- {name: empty values, do: *pod, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {spec: {volumes: [], affinity: {}, hostname: "", hostPID: false}}}}}
- {name: an equal quantity, do: *pod, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {spec: {containers: [{name: a, resources: {limits: {cpu: "0.5"}}}]}}}}}
- {name: a malformed quantity, do: *pod, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {spec: {containers: [{name: b, resources: {limits: {cpu: x}}}]}}}}}
- {name: a map for a list, do: *pod, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {spec: {containers: {}}}}}}
- {name: a list for a map, do: *pod, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {spec: {affinity: []}}}}}
- {name: a fraction, do: *pod, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {spec: {priority: 1.5}}}}}
- {name: a text for a flag, do: *pod, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {spec: {hostPID: x}}}}}
- {name: a directive, do: *pod, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {spec: {$patch: replace}}}}}

- {name: a set, do: &top "PATCH /apis/apps/v1/~/deployments/d?fieldManager=b", type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {metadata: {finalizers: [x.io/b, x.io/a]}}}}}
- {name: a set with a repeat, do: *top, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {metadata: {finalizers: [x.io/b, x.io/b]}}}}}
- {name: a status at the resource, do: *top, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, status: {replicas: 1}}}
- {name: a defaulted field, do: *top, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {revisionHistoryLimit: 3}}}
- {name: back to its default, do: *top, type: apply, body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {}}}
- {name: a union against defaults, do: *top, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {strategy: {type: Recreate}}}}
- {name: share a container, do: *top, type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {replicas: 2, template: {spec: {containers: [{name: b, image: b}]}}}}}
- {name: conflict with two, do: "PATCH /apis/apps/v1/~/deployments/d?fieldManager=c", type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {replicas: 3}}}
- {name: a condition, do: "PATCH /apis/apps/v1/~/deployments/d/status?fieldManager=a", type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {replicas: 9}, status: {conditions: [{type: A, status: "True"}]}}}
- {name: a condition by update, do: "PATCH /apis/apps/v1/~/deployments/d/status?fieldManager=u", type: strategic,
   body: {status: {conditions: [{type: B, status: "True"}]}}}
- {name: conflict in the status, do: "PATCH /apis/apps/v1/~/deployments/d/status?fieldManager=a", type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, status: {conditions: [{type: B, status: "False"}]}}}
- {name: give up the status, do: "PATCH /apis/apps/v1/~/deployments/d/status?fieldManager=a", type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, status: {}}}
- {name: conflict in the scale, do: "PATCH /apis/apps/v1/~/deployments/d/scale?fieldManager=s", type: apply,
   body: {apiVersion: autoscaling/v1, kind: Scale, metadata: {name: d}, spec: {replicas: 5}}}
- {name: scale to zero, do: "PATCH /apis/apps/v1/~/deployments/d/scale?fieldManager=s", type: merge, body: {spec: {replicas: 0}}}
- {name: scale with another uid, do: "PATCH /apis/apps/v1/~/deployments/d/scale", type: merge, body: {metadata: {uid: other}}}
- {name: repeat a key by update, do: "PATCH /apis/apps/v1/~/deployments/d?fieldManager=u", type: json-patch,
   body: [{op: add, path: /spec/template/spec/containers/1/env, value: [{name: A}, {name: A, value: a}]}]}
- {name: apply over a repeated key, do: "PATCH /apis/apps/v1/~/deployments/d?fieldManager=c&force=true", type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {template: {spec: {containers: [{name: b, env: [{name: A, value: c}]}]}}}}}
- {name: give up the containers, do: "PATCH /apis/apps/v1/~/deployments/d?fieldManager=a", type: apply,
   body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}, spec: {selector: {matchLabels: {a: a}}, template: {metadata: {labels: {a: a}}}}}}
- {name: create in v1, do: "PATCH /apis/autoscaling/v1/~/horizontalpodautoscalers/h?fieldManager=a", type: apply,
   body: {apiVersion: autoscaling/v1, kind: HorizontalPodAutoscaler, metadata: {name: h}, spec: {maxReplicas: 5, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: d}, minReplicas: 2, targetCPUUtilizationPercentage: 50}}}
- {name: conflict from v2, do: "PATCH /apis/autoscaling/v2/~/horizontalpodautoscalers/h?fieldManager=b", type: apply,
   body: {apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: h}, spec: {metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 60}}}]}}}
- {name: force from v2, do: "PATCH /apis/autoscaling/v2/~/horizontalpodautoscalers/h?fieldManager=b&force=true", type: apply,
   body: {apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: h}, spec: {metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 60}}}]}}}
- {name: conflict from v1, do: "PATCH /apis/autoscaling/v1/~/horizontalpodautoscalers/h?fieldManager=c", type: apply,
   body: {apiVersion: autoscaling/v1, kind: HorizontalPodAutoscaler, metadata: {name: h}, spec: {targetCPUUtilizationPercentage: 70}}}
- {name: a manager moves to v2, do: "PATCH /apis/autoscaling/v2/~/horizontalpodautoscalers/h?fieldManager=a", type: apply,
   body: {apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: h}, spec: {maxReplicas: 5, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: d}}}}
- {name: a write-only field, do: "PATCH /api/v1/~/secrets/s?fieldManager=a", type: apply,
   body: {apiVersion: v1, kind: Secret, metadata: {name: s}, stringData: {a: a}}}
- {name: without the write-only field, do: "PATCH /api/v1/~/secrets/s?fieldManager=a", type: apply,
   body: {apiVersion: v1, kind: Secret, metadata: {name: s}}}
- {name: create for many updaters, do: "POST /api/v1/~/configmaps", body: {metadata: {name: c}}}
- {name: updater b, do: "PATCH /api/v1/~/configmaps/c?fieldManager=b", type: merge, body: {data: {b: x}}}
- {name: updater c, do: "PATCH /api/v1/~/configmaps/c?fieldManager=c", type: merge, body: {data: {c: x}}}
- {name: updater d, do: "PATCH /api/v1/~/configmaps/c?fieldManager=d", type: merge, body: {data: {d: x}}}
- {name: updater e, do: "PATCH /api/v1/~/configmaps/c?fieldManager=e", type: merge, body: {data: {e: x}}}
- {name: updater f, do: "PATCH /api/v1/~/configmaps/c?fieldManager=f", type: merge, body: {data: {f: x}}}
- {name: updater g, do: "PATCH /api/v1/~/configmaps/c?fieldManager=g", type: merge, body: {data: {g: x}}}
- {name: updater h, do: "PATCH /api/v1/~/configmaps/c?fieldManager=h", type: merge, body: {data: {h: x}}}
- {name: updater i, do: "PATCH /api/v1/~/configmaps/c?fieldManager=i", type: merge, body: {data: {i: x}}}
- {name: updater j, do: "PATCH /api/v1/~/configmaps/c?fieldManager=j", type: merge, body: {data: {j: x}}}
- {name: updater k, do: "PATCH /api/v1/~/configmaps/c?fieldManager=k", type: merge, body: {data: {k: x}}}
- {name: updater l, do: "PATCH /api/v1/~/configmaps/c?fieldManager=l", type: merge, body: {data: {l: x}}}
- {name: updater m, do: "PATCH /api/v1/~/configmaps/c?fieldManager=m", type: merge, body: {data: {m: x}}}

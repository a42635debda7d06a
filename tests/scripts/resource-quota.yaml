# No controller runs, so the script writes each status. No case exceeds two quotas: kube-apiserver would name either.
- {name: device class, do: POST /apis/resource.k8s.io/v1/deviceclasses, body: {metadata: {name: card}, spec: {extendedResourceName: example.com/gpu}}}
- {name: priority class, do: POST /apis/scheduling.k8s.io/v1/priorityclasses, body: {metadata: {name: rationed}, value: 1}}
- {name: compute, do: POST /api/v1/~/resourcequotas, body: {metadata: {name: compute},
   spec: {hard: &compute {cpu: 2, limits.cpu: 4, requests.memory: 2Gi}, scopes: [NotBestEffort]}}}
- {name: compute counted, do: PATCH /api/v1/~/resourcequotas/compute/status, type: merge,
   body: {status: {hard: *compute, used: {cpu: 0, limits.cpu: 0, requests.memory: 0}}}}
- {name: other, do: POST /api/v1/~/resourcequotas, body: {metadata: {name: other},
   spec: {hard: &other {count/pods: 9, hugepages-2Mi: 8Mi, limits.ephemeral-storage: 9G}}}}
- {name: other counted, do: PATCH /api/v1/~/resourcequotas/other/status, type: merge,
   body: {status: {hard: *other, used: {count/pods: 0, hugepages-2Mi: 0, limits.ephemeral-storage: 0}}}}
- {name: effort, do: POST /api/v1/~/resourcequotas, body: {metadata: {name: effort},
   spec: {hard: &effort {pods: 2}, scopes: [BestEffort, NotTerminating]}}}
- {name: effort counted, do: PATCH /api/v1/~/resourcequotas/effort/status, type: merge,
   body: {status: {hard: *effort, used: {pods: 0}}}}
- {name: ending, do: POST /api/v1/~/resourcequotas, body: {metadata: {name: ending},
   spec: {hard: &ending {pods: 1}, scopes: [Terminating]}}}
- {name: ending counted, do: PATCH /api/v1/~/resourcequotas/ending/status, type: merge,
   body: {status: {hard: *ending, used: {pods: 0}}}}
- {name: across, do: POST /api/v1/~/resourcequotas, body: {metadata: {name: across},
   spec: {hard: &across {pods: 0}, scopes: [CrossNamespacePodAffinity]}}}
- {name: across counted, do: PATCH /api/v1/~/resourcequotas/across/status, type: merge,
   body: {status: {hard: *across, used: {pods: 0}}}}
- {name: priority, do: POST /api/v1/~/resourcequotas, body: {metadata: {name: priority},
   spec: {hard: &priority {pods: 0}, scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [rationed]}]}}}}
- {name: priority counted, do: PATCH /api/v1/~/resourcequotas/priority/status, type: merge,
   body: {status: {hard: *priority, used: {pods: 0}}}}
- {name: common, do: POST /api/v1/~/resourcequotas, body: {metadata: {name: common},
   spec: {hard: &common {pods: 9}, scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: NotIn, values: [rationed]}]}}}}
- {name: common counted, do: PATCH /api/v1/~/resourcequotas/common/status, type: merge,
   body: {status: {hard: *common, used: {pods: 0}}}}
- {name: services, do: POST /api/v1/~/resourcequotas, body: {metadata: {name: services},
   spec: {hard: &services {services: 9, services.nodeports: 1, services.loadbalancers: 1}}}}
- {name: services counted, do: PATCH /api/v1/~/resourcequotas/services/status, type: merge,
   body: {status: {hard: *services, used: {services: 0, services.nodeports: 0, services.loadbalancers: 0}}}}
- {name: volumes, do: POST /api/v1/~/resourcequotas, body: {metadata: {name: volumes},
   spec: {hard: &volumes {requests.storage: 9Gi, gold.storageclass.storage.k8s.io/requests.storage: 1Gi}}}}
- {name: volumes counted, do: PATCH /api/v1/~/resourcequotas/volumes/status, type: merge,
   body: {status: {hard: *volumes, used: {requests.storage: 0, gold.storageclass.storage.k8s.io/requests.storage: 0}}}}
- {name: fast, do: POST /api/v1/~/resourcequotas, body: {metadata: {name: fast},
   spec: {hard: &fast {persistentvolumeclaims: 0}, scopeSelector: {matchExpressions: [{scopeName: VolumeAttributesClass, operator: In, values: [fast]}]}}}}
- {name: fast counted, do: PATCH /api/v1/~/resourcequotas/fast/status, type: merge,
   body: {status: {hard: *fast, used: {persistentvolumeclaims: 0}}}}
- {name: devices, do: POST /api/v1/~/resourcequotas, body: {metadata: {name: devices},
   spec: {hard: &devices {card.deviceclass.resource.k8s.io/devices: 9, requests.example.com/gpu: 9}}}}
- {name: devices counted, do: PATCH /api/v1/~/resourcequotas/devices/status, type: merge,
   body: {status: {hard: *devices, used: {card.deviceclass.resource.k8s.io/devices: 0, requests.example.com/gpu: 0}}}}
- {name: counts, do: POST /api/v1/~/resourcequotas, body: {metadata: {name: counts},
   spec: {hard: &counts {secrets: 1, count/leases.coordination.k8s.io: 0, count/events: 0, resourcequotas: 9}}}}
- {name: counts counted, do: PATCH /api/v1/~/resourcequotas/counts/status, type: merge,
   body: {status: {hard: *counts, used: {secrets: 0, count/leases.coordination.k8s.io: 0, count/events: 0, resourcequotas: 0}}}}
- {name: uncounted, do: PATCH /api/v1/~/resourcequotas/other/status, type: merge, body: {status: {hard: {configmaps: 1, count/configmaps: 1}}}}

- {name: event, do: POST /api/v1/~/events, body: {metadata: {name: e}, involvedObject: {namespace: resource-quota}}}
- {name: unsized, do: POST /api/v1/~/pods, body: {metadata: {name: x},
   spec: {containers: [{name: z, image: i, resources: {requests: {cpu: 1}}}, &a {name: a, image: i}]}}}
- {name: sized, do: POST /api/v1/~/pods, body: {metadata: {name: p}, spec: &sized {
   initContainers: [{name: s, image: i, restartPolicy: Always, resources: {limits: {cpu: 100m, memory: 512Mi}}},
     {name: i, image: i, resources: {limits: {cpu: 1, memory: 1Mi}}}],
   containers: [{name: a, image: i, resources: {requests: {cpu: 500m},
     limits: {cpu: 2, memory: 1Gi, hugepages-2Mi: 2Mi, ephemeral-storage: 1G, example.com/gpu: 1}}}]}}}
- {name: exceeds, do: POST /api/v1/~/pods, body: {metadata: {name: x}, spec: *sized}}
- {name: would exceed, do: "POST /api/v1/~/pods?dryRun=All", body: {metadata: {name: x}, spec: *sized}}
- {name: as a whole, do: POST /api/v1/~/pods, body: {metadata: {name: w}, spec: {resources: {limits: {cpu: 300m}}, containers: [*a]}}}
- {name: grow, do: PATCH /api/v1/~/pods/p/resize, type: strategic, body: {spec: {containers: [{name: a, resources: {requests: {cpu: 1200m}}}]}}}
- {name: grow too much, do: PATCH /api/v1/~/pods/p/resize, type: strategic, body: {spec: {containers: [{name: a, resources: {requests: {cpu: 2}}}]}}}
- {name: best effort, do: POST /api/v1/~/pods, body: {metadata: {name: b}, spec: {containers: [*a]}}}
- {name: into a scope, do: PATCH /api/v1/~/pods/b, type: merge, body: &deadline {spec: {activeDeadlineSeconds: 9}}}
- {name: into a full scope, do: PATCH /api/v1/~/pods/w, type: merge, body: *deadline}
- {name: with priority, do: POST /api/v1/~/pods, body: {metadata: {name: x}, spec: {priorityClassName: rationed, containers: [*a]}}}
- {name: with affinity, do: POST /api/v1/~/pods, body: {metadata: {name: x}, spec: {containers: [*a], affinity: {podAntiAffinity: {
   preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, podAffinityTerm: {topologyKey: z, labelSelector: {}, namespaceSelector: {}}}]}}}}}
- {name: service, do: POST /api/v1/~/services, body: {metadata: {name: s}, spec: {clusterIP: 10.96.0.177, ports: [{name: a, port: 1}, {name: b, port: 2}]}}}
- {name: node ports, do: PATCH /api/v1/~/services/s, type: merge, body: {spec: {type: NodePort}}}
- {name: balancer, do: PATCH /api/v1/~/services/s, type: merge, body: {spec: {type: LoadBalancer, allocateLoadBalancerNodePorts: false}}}
- {name: claim, do: POST /api/v1/~/persistentvolumeclaims,
   body: {metadata: {name: c}, spec: &claim {storageClassName: gold, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}
- {name: full class, do: POST /api/v1/~/persistentvolumeclaims, body: {metadata: {name: x}, spec: *claim}}
- {name: grown already, do: PATCH /api/v1/~/persistentvolumeclaims/c/status, type: merge, body: {status: {allocatedResources: {storage: 2Gi}}}}
- {name: fast claim, do: POST /api/v1/~/persistentvolumeclaims,
   body: {metadata: {name: x}, spec: {volumeAttributesClassName: fast, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1}}}}}
- {name: some devices, do: POST /apis/resource.k8s.io/v1/~/resourceclaims, body: {metadata: {name: c}, spec: {devices: {requests: [
   {name: a, exactly: {deviceClassName: card}}, {name: b, firstAvailable: [{name: a, deviceClassName: card, count: 3}, {name: b, deviceClassName: card}]}]}}}}
- {name: all devices, do: POST /apis/resource.k8s.io/v1/~/resourceclaims,
   body: {metadata: {name: x}, spec: {devices: {requests: [{name: a, exactly: {deviceClassName: card, allocationMode: All}}]}}}}
- {name: dry secret, do: "POST /api/v1/~/secrets?dryRun=All", body: &x {metadata: {name: x}}}
- {name: secret, do: POST /api/v1/~/secrets, body: *x}
- {name: applied secret, do: "PATCH /api/v1/~/secrets/b?fieldManager=m", type: apply, body: {apiVersion: v1, kind: Secret, metadata: {name: b}}}
- {name: lease, do: POST /apis/coordination.k8s.io/v1/~/leases, body: *x}
- {name: status unknown, do: POST /api/v1/~/configmaps, body: *x}
- {name: used, do: GET /api/v1/~/resourcequotas}
- {name: counts itself, do: POST /api/v1/~/resourcequotas, body: {metadata: {name: counts}}}

- {name: delete service, do: DELETE /api/v1/~/services/s}
- {name: delete device class, do: DELETE /apis/resource.k8s.io/v1/deviceclasses/card}
- {name: delete priority class, do: DELETE /apis/scheduling.k8s.io/v1/priorityclasses/rationed}

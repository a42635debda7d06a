# Each case breaks the rules of one resource only: kube-apiserver tells those of several in any order.
- {name: range, do: POST /api/v1/~/limitranges, body: {metadata: {name: r}, spec: {limits: [
    {type: Container, min: {cpu: 100m}, max: {cpu: 2}, default: {cpu: 600m, memory: 1Gi}, defaultRequest: {cpu: 200m}, maxLimitRequestRatio: {cpu: 3}},
    {type: Pod, max: {memory: 2Gi}}, {type: PersistentVolumeClaim, min: {storage: 1Gi}, max: {storage: 2Gi}}]}}}
- {name: defaults, do: POST /api/v1/~/pods, body: {metadata: {name: p},
   spec: {initContainers: [{name: i, image: i}], containers: [&a {name: a, image: i}, {name: b, image: i, resources: {limits: {cpu: 1}}}]}}}
- {name: too little, do: POST /api/v1/~/pods, body: {metadata: {name: x}, spec: {containers: [{name: a, image: i, resources: {requests: {cpu: 70m}}}]}}}
- {name: zero, do: POST /api/v1/~/pods, body: {metadata: {name: x}, spec: {containers: [{name: a, image: i, resources: {requests: {cpu: 0}}}]}}}
- {name: above the default, do: POST /api/v1/~/pods, body: {metadata: {name: x}, spec: {containers: [{name: a, image: i, resources: {requests: {cpu: 1}}}]}}}
- {name: too much twice, do: POST /api/v1/~/pods, body: {metadata: {name: x},
   spec: {containers: [{name: a, image: i, resources: &much {limits: {cpu: 3}}}, {name: b, image: i, resources: *much}]}}}
- {name: sidecars add up, do: POST /api/v1/~/pods, body: {metadata: {name: x},
   spec: {initContainers: [{name: s, image: i, restartPolicy: Always}], containers: [*a, {name: b, image: i}]}}}
- {name: as a whole, do: POST /api/v1/~/pods, body: {metadata: {name: x}, spec: {resources: {limits: {memory: 4Gi}}, containers: [*a]}}}
- {name: resize, do: PATCH /api/v1/~/pods/p/resize, type: strategic, body: {spec: {containers: [{name: b, resources: *much}]}}}
- {name: small claim, do: POST /api/v1/~/persistentvolumeclaims,
   body: {metadata: {name: c}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1G}}}}}
- {name: large claim, do: POST /api/v1/~/persistentvolumeclaims,
   body: {metadata: {name: c}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 3Gi}}}}}
- {name: no defaults, do: PATCH /api/v1/~/limitranges/r, type: merge, body: {spec: {limits: [{type: Pod, min: {cpu: 1}, max: {cpu: 1}}]}}}
- {name: old pod, do: PATCH /api/v1/~/pods/p, type: merge, body: {metadata: {labels: {a: b}}}}
- {name: any claim, do: POST /api/v1/~/persistentvolumeclaims,
   body: {metadata: {name: c}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}}}
- {name: nothing said, do: POST /api/v1/~/pods, body: {metadata: {name: x}, spec: {containers: [*a]}}}

- {name: pods by spec.host, do: "GET /api/v1/~/pods?fieldSelector=spec.host%3Dx"}
- {name: pods by spec.hostNetwork, do: "GET /api/v1/~/pods?fieldSelector=spec.hostNetwork%3Dx"}
- {name: pods by status.podIPs, do: "GET /api/v1/~/pods?fieldSelector=status.podIPs%3Dx"}
- {name: pods by status.hostIP, do: "GET /api/v1/~/pods?fieldSelector=status.hostIP%3Dx"}
- {name: nodes by metadata.namespace, do: "GET /api/v1/nodes?fieldSelector=metadata.namespace%3Dx"}
- {name: nodes by spec.unschedulable, do: "GET /api/v1/nodes?fieldSelector=spec.unschedulable%3Dx"}
- {name: namespaces by metadata.namespace, do: "GET /api/v1/namespaces?fieldSelector=metadata.namespace%3Dx"}
- {name: namespaces by name, do: "GET /api/v1/namespaces?fieldSelector=name%3Dx"}
- {name: namespaces by status.phase, do: "GET /api/v1/namespaces?fieldSelector=status.phase%3Dx"}
- {name: events by source, do: "GET /api/v1/~/events?fieldSelector=source%3Dx"}
- {name: events by regarding.name, do: "GET /api/v1/~/events?fieldSelector=regarding.name%3Dx"}
- {name: events by reportingComponent, do: "GET /api/v1/~/events?fieldSelector=reportingComponent%3Dx"}
- {name: events by reportingController, do: "GET /api/v1/~/events?fieldSelector=reportingController%3Dx"}
- {name: newer events by source, do: "GET /apis/events.k8s.io/v1/~/events?fieldSelector=source%3Dx"}
- {name: newer events by involvedObject.name, do: "GET /apis/events.k8s.io/v1/~/events?fieldSelector=involvedObject.name%3Dx"}
- {name: newer events by regarding.name, do: "GET /apis/events.k8s.io/v1/~/events?fieldSelector=regarding.name%3Dx"}
- {name: newer events by reportingController, do: "GET /apis/events.k8s.io/v1/~/events?fieldSelector=reportingController%3Dx"}
- {name: replicationcontrollers by status.replicas, do: "GET /api/v1/~/replicationcontrollers?fieldSelector=status.replicas%3Dx"}
- {name: secrets by type, do: "GET /api/v1/~/secrets?fieldSelector=type%3Dx"}
- {name: persistentvolumes by name, do: "GET /api/v1/persistentvolumes?fieldSelector=name%3Dx"}
- {name: the store as a component, do: "GET /api/v1/componentstatuses/etcd-0"}
- {name: components by name, do: "GET /api/v1/componentstatuses?fieldSelector=metadata.name%3Detcd-0"}
- {name: a component's row, do: "GET /api/v1/componentstatuses/etcd-0", headers: {accept: "application/json;as=Table;v=v1;g=meta.k8s.io"}}
- {name: no such component, do: "GET /api/v1/componentstatuses/other"}
- {name: a binding without a name, do: "POST /api/v1/~/bindings", body: {target: {name: a}}}
- {name: a binding without a target, do: "POST /api/v1/~/bindings", body: {metadata: {name: a}}}
- {name: a binding of no pod, do: "POST /api/v1/~/bindings", body: {metadata: {name: a}, target: {name: a}}}
- name: an event of the core group
  do: POST /api/v1/~/events
  body: {metadata: {name: a}, involvedObject: {namespace: core-kinds}, message: m, count: 2, source: {host: h}}
- {name: read through the newer group, do: "GET /apis/events.k8s.io/v1/~/events/a"}
- name: continued through the newer group
  do: PATCH /apis/events.k8s.io/v1/~/events/a?fieldManager=other
  type: merge
  body: {series: {count: 3, lastObservedTime: "2020-01-01T00:00:00.000001Z"}}
- name: applied against the core group's manager
  do: PATCH /apis/events.k8s.io/v1/~/events/a?fieldManager=third
  type: apply
  body: {apiVersion: events.k8s.io/v1, kind: Event, metadata: {name: a}, note: other}
- {name: read through the core group, do: "GET /api/v1/~/events/a"}

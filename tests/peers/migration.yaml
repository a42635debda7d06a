# Objects for tests/peers/migration that kubectl has no command for.
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Namespace, metadata: {name: moved, labels: &moved {moved: "yes"}}}
- {apiVersion: v1, kind: Node, metadata: {name: one, labels: *moved}, spec: {podCIDR: 10.244.3.0/24}}
- {apiVersion: v1, kind: Node, metadata: {name: unranged, labels: *moved}}
- apiVersion: v1
  kind: Pod
  metadata: {name: bound, labels: *moved, finalizers: [example.com/kept]}
  spec: {nodeName: one, containers: [{name: a, image: "a:1", resources: {requests: {cpu: 250m}}}]}
- apiVersion: v1
  kind: ReplicationController
  metadata: {name: old, labels: *moved}
  spec: {template: {metadata: {labels: {app: old}}, spec: {containers: [{name: a, image: "a:1"}]}}}
- {apiVersion: v1, kind: Endpoints, metadata: {name: db, labels: *moved}, subsets: [{addresses: [{ip: 192.0.2.1}]}]}
- {apiVersion: v1, kind: ConfigMap, metadata: {name: text, labels: *moved}, data: {a: "<é>"}, binaryData: {b: AP8=}}
- {apiVersion: v1, kind: Event, metadata: {name: e, labels: *moved}, involvedObject: {kind: Pod, namespace: default, name: bound}}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata: {name: data, labels: *moved}
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
- {apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: held, labels: *moved}, spec: {renewTime: "2026-01-02T03:04:05.678901Z"}}
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: {name: widgets.example.com, labels: *moved}
  spec:
    group: example.com
    scope: Namespaced
    names: {plural: widgets, kind: Widget}
    versions:
    - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: {name: gadgets.example.com, labels: *moved}
  spec:
    group: example.com
    scope: Cluster
    names: {plural: gadgets, kind: Gadget}
    conversion: {strategy: Webhook, webhook: {conversionReviewVersions: [v1], clientConfig: {service: {namespace: default, name: convert}}}}
    versions:
    - name: v1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, properties: {size: {type: integer}}}}
      subresources: &status {status: {}}
      additionalPrinterColumns: &columns [{name: Size, type: integer, jsonPath: .size}]
    - {name: v2, served: false, storage: false, schema: {openAPIV3Schema: {type: object}}, subresources: *status, additionalPrinterColumns: *columns}

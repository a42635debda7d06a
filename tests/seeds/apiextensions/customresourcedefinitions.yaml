apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: things.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: things, kind: Thing}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
probes:
# Selectable fields are in no seed: kube-apiserver panics on them beside some mutations of the schema.
- spec: {versions: [{name: v1, served: true, storage: true, selectableFields: [{jsonPath: .a}],
    schema: {openAPIV3Schema: {type: object, properties: {a: {type: string}}}}}]}
- spec: {group: a.k8s.io, names: {listKind: Thing}, preserveUnknownFields: true, conversion: {strategy: Webhook}}
- spec: {versions: [{name: v2}, {name: v2, deprecationWarning: old, additionalPrinterColumns: [{format: a}]}]}
- spec: {versions: [{name: v1, served: true, storage: true, subresources: {scale: {specReplicasPath: .a, labelSelectorPath: b}},
    schema: {openAPIV3Schema: {type: object}}, selectableFields: [{}, {jsonPath: .a}, {jsonPath: a}]}]}
- spec: {versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema:
    {type: array, nullable: true, additionalProperties: {}}}}]}
- spec: {versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema:
    {type: object, $schema: a}}}]}
- spec: {versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema:
    {type: object, id: a, $ref: b, uniqueItems: true, items: [{}]}}}]}
- spec: {versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema:
    {type: object, anyOf: [{type: object, default: 1, properties: {metadata: {}}}]}}}]}
- spec: {versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema:
    {type: object, properties: {kind: {type: integer}, metadata: {type: object, required: [a], default: {}}}}}}]}
- spec: {versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema:
    {type: object, properties: {a: {x-kubernetes-embedded-resource: true, x-kubernetes-int-or-string: true}}}}}]}
- spec: {versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema:
    {type: object, properties: {a: {type: string, format: colour}}}}}]}
- spec: {versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema:
    {type: object, properties: {a: {type: string, pattern: "(a"}}}}}]}
- spec: {versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema:
    {type: object, properties: {a: {type: string, pattern: "(?!a)"}}}}}]}
- spec: {versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema:
    {type: object, properties: {a: {type: string, pattern: "[z-a]"}}}}}]}
- spec: {versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema:
    {type: object, properties: {a: {type: string, pattern: "a{,[[]"}}}}}]}
- spec: {versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema:
    {type: object, properties: {a: {type: array, x-kubernetes-list-type: set, items: {type: object, nullable: true}}}}}}]}
- spec: {versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema:
    {type: object, properties: {a: {type: array, x-kubernetes-list-type: set, items: {type: object, x-kubernetes-map-type: atomic}}}}}}]}
- spec: {versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema:
    {type: object, properties: {a: {type: array, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [a, b],
      items: {type: object, properties: {a: {type: object, nullable: true}}}}}}}}]}
- spec: {versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema:
    {type: object, properties: {a: {type: string, x-kubernetes-validations: [{reason: A, fieldPath: .b}, {rule: "a\nb"}]}}}}}]}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Cluster
  names: {plural: widgets, singular: widget, kind: Widget, listKind: Widgets, shortNames: [wd], categories: [toys]}
  conversion:
    strategy: Webhook
    webhook: {conversionReviewVersions: [v1], clientConfig: {service: {namespace: a, name: b, path: /convert}}}
  versions:
  - name: v1
    served: true
    storage: true
    subresources:
      status: {}
      scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size, labelSelectorPath: .status.selector}
    additionalPrinterColumns: [{name: Size, type: integer, format: int32, description: d, priority: 1, jsonPath: .size}]
    schema: {openAPIV3Schema: {type: object, properties: {size: {type: integer, minimum: 1}}}}
  - {name: v1beta1, served: true, storage: false, deprecated: true, deprecationWarning: Use v1.,
     schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: gadgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: gadgets, kind: Gadget}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          ports:
            type: array
            x-kubernetes-list-type: map
            x-kubernetes-list-map-keys: [port]
            items:
              type: object
              required: [port]
              properties: {port: {x-kubernetes-int-or-string: true, anyOf: [{type: integer}, {type: string}]}}

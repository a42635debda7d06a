# Everything that is published in another form than it is written in.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: wares.my-shop.test}
spec:
  group: my-shop.test
  scope: Namespaced
  names: {plural: wares, kind: Ware, listKind: Shelf}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}, scale: {specReplicasPath: .spec.count, statusReplicasPath: .status.count}}
    selectableFields: [{jsonPath: .label}]
    schema:
      openAPIV3Schema:
        type: object
        required: [label, maybe]
        x-kubernetes-validations: [{rule: self.label != '', message: is empty}]
        properties:
          label: {type: string, title: Label, default: a, example: b, minLength: 1, maxLength: 9, pattern: ^., format: odd}
          price: {type: number, minimum: 1, maximum: 9.5, exclusiveMinimum: true, multipleOf: 0.5, not: {enum: [2]}}
          maybe: {type: object, nullable: true, required: [a], properties: {a: {type: string}}}
          open: {type: array, x-kubernetes-preserve-unknown-fields: true, items: {type: string}, minItems: 1, maxItems: 2}
          closed: {type: object, additionalProperties: false, maxProperties: 1, externalDocs: {url: "https://my-shop.test"}}
          port: {x-kubernetes-int-or-string: true}
          share: {x-kubernetes-int-or-string: true, anyOf: [{minimum: 1}, {pattern: a}]}
          inner: {type: object, x-kubernetes-embedded-resource: true, properties: {a: {type: string}}}
          any: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}
  - {name: v2, served: true, storage: false, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
  - {name: v3, served: false, storage: false, schema: {openAPIV3Schema: {type: object}}}

apiVersion: custom.example.com/v1
kind: Widget
metadata: {name: whole}
spec:
  replicas: 2
  type: round
  ratio: 0.5
  note: maybe
  port: http
  tags: [a, b]
  ports: [{number: 1, name: one}]
  steps: [{run: a}]
  limits: {cpu: 1}
  selector: {a: b}
  free: {any: {thing: 1}, known: {a: a}}
  template: {apiVersion: v1, kind: Pod, metadata: {name: p, labels: {a: b}}, spec: {}}
status: {replicas: 1, selector: a=b}
probes:
  - {kind: Other}
  - {apiVersion: custom.example.com/v1beta1}
  - {apiVersion: other.example.com/v1}
  - {metadata: {unknown: 1, kind: k}}
  - {metadata: {labels: 1}}
  - {metadata: {labels: {}, finalizers: [a.b, orphan]}}
  - {spec: {replicas: 2.0}}
  - {spec: {replicas: 3}, subresource: scale}
needs:
  - apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: widgets.custom.example.com}
    spec:
      group: custom.example.com
      scope: Namespaced
      names: {plural: widgets, kind: Widget}
      versions:
        - name: v1
          served: true
          storage: true
          selectableFields: [{jsonPath: .spec.type}, {jsonPath: .status.replicas}]
          subresources:
            status: {}
            scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas, labelSelectorPath: .status.selector}
          schema:
            openAPIV3Schema:
              type: object
              properties:
                spec:
                  type: object
                  properties:
                    replicas: {type: integer}
                    type: {type: string, default: square}
                    ratio: {type: number}
                    note: {type: string, nullable: true, default: none}
                    port: {x-kubernetes-int-or-string: true}
                    tags: {type: array, x-kubernetes-list-type: set, items: {type: string, default: t}}
                    ports:
                      type: array
                      x-kubernetes-list-type: map
                      x-kubernetes-list-map-keys: [number, protocol]
                      items:
                        type: object
                        required: [number]
                        properties: {number: {type: integer}, protocol: {type: string, default: TCP}, name: {type: string}}
                    steps: {type: array, items: {type: object, properties: {run: {type: string}}}}
                    limits: {type: object, additionalProperties: {type: integer, default: 7}}
                    selector: {type: object, x-kubernetes-map-type: atomic, additionalProperties: {type: string}}
                    free:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties: {known: {type: object, properties: {a: {type: string}}}}
                    template: {type: object, x-kubernetes-embedded-resource: true, properties: {spec: {type: object}}}
                status: {type: object, properties: {replicas: {type: integer}, selector: {type: string}}}
        - name: v1beta1
          served: true
          storage: false
          deprecated: true
          schema:
            openAPIV3Schema:
              type: object
              properties:
                spec: {type: object, x-kubernetes-preserve-unknown-fields: true, properties: {old: {type: string}}}
                status: {type: object, x-kubernetes-preserve-unknown-fields: true}
---
apiVersion: custom.example.com/v1beta1
kind: Widget
metadata: {name: old}
spec: {replicas: 1, old: lost}
status: {replicas: 1}

apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: quotapools.scheduling.quorate.io
  labels: {scheduling.quorate.io/api: v1alpha1}
spec:
  group: scheduling.quorate.io
  scope: Cluster
  names: {kind: QuotaPool, listKind: QuotaPoolList, plural: quotapools, singular: quotapool}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Valid, type: string, jsonPath: '.status.conditions[?(@.type=="Valid")].status'}
    - {name: CPU, type: string, jsonPath: .status.capacity.cpu}
    - {name: Used-CPU, type: string, jsonPath: .status.used.cpu}
    - {name: Memory, type: string, jsonPath: .status.capacity.memory}
    - {name: Used-Memory, type: string, jsonPath: .status.used.memory}
    - {name: Waiting, type: integer, jsonPath: .status.waitingPods}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        description: Capacity that namespaces share by weight. Idle share is lent, and reclaimed when its owner needs it.
        type: object
        required: [spec]
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata: {type: object}
          spec:
            type: object
            required: [capacity, tenants]
            properties:
              capacity:
                description: The most that the bound pods of all tenants may request together. Other resources are not limited.
                type: object
                minProperties: 1
                maxProperties: 8
                additionalProperties: {x-kubernetes-int-or-string: true, anyOf: [{type: integer}, {type: string}], minimum: 0, maxLength: 32, pattern: '^[0-9]+(\.[0-9]+)?([KMGTPE]i|[numkMGTPE]|[eE][0-9]+)?$'}
              tenants:
                description: The namespaces that share the capacity. A namespace can be in one pool only.
                type: array
                minItems: 1
                maxItems: 1000
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [namespace]
                items:
                  type: object
                  required: [namespace]
                  properties:
                    namespace: {type: string, maxLength: 63, pattern: '^[a-z0-9]([-a-z0-9]*[a-z0-9])?$'}
                    weight:
                      description: Contended capacity is divided in proportion to the weights.
                      type: integer
                      minimum: 1
                      maximum: 1000000
                      default: 1
                    guarantee:
                      description: The tenant's share is never less than this, if it asks for as much.
                      type: object
                      maxProperties: 8
                      additionalProperties: {x-kubernetes-int-or-string: true, anyOf: [{type: integer}, {type: string}], minimum: 0, maxLength: 32, pattern: '^[0-9]+(\.[0-9]+)?([KMGTPE]i|[numkMGTPE]|[eE][0-9]+)?$'}
          status:
            type: object
            properties:
              observedGeneration: {type: integer}
              capacity: {description: The capacity that bindings are held to., type: object, additionalProperties: {type: string}}
              used: {description: The requests of all bound pods., type: object, additionalProperties: {type: string}}
              waitingPods: {type: integer}
              tenants:
                type: array
                items:
                  type: object
                  properties:
                    namespace: {type: string}
                    demand: {description: The requests of bound and pending pods., type: object, additionalProperties: {type: string}}
                    share: {description: The weighted max-min share of the capacity., type: object, additionalProperties: {type: string}}
                    used: {description: The requests of bound pods., type: object, additionalProperties: {type: string}}
                    limit:
                      description: What bindings are held to. It exceeds the share by what the tenant has borrowed.
                      type: object
                      additionalProperties: {type: string}
                    waitingPods: {type: integer}
              conditions:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [type]
                items:
                  type: object
                  required: [type, status]
                  properties:
                    type: {type: string}
                    status: {type: string}
                    reason: {type: string}
                    message: {type: string}
                    lastTransitionTime: {type: string, format: date-time}

apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: globalnames.federation.quorate.io
  labels: {federation.quorate.io/services-api: "true"}
spec:
  group: federation.quorate.io
  scope: Cluster
  names: {plural: globalnames, singular: globalname, kind: GlobalName}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    additionalPrinterColumns:
    - {name: Namespace, type: string, jsonPath: .spec.namespace}
    - {name: Service, type: string, jsonPath: .spec.service}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        description: >-
          A GlobalZone, or a host in one. The hub writes it, and `quorate federation dns` answers from it, also while
          the hub is away.
        type: object
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata: {type: object}
          spec:
            type: object
            x-kubernetes-map-type: atomic
            properties:
              zone: {type: object, x-kubernetes-preserve-unknown-fields: true, description: Set if the name is a zone's.}
              namespace: {type: string}
              service: {type: string}
              targets:
                description: One entry for each cluster that exports the service under this name, oldest first.
                type: array
                items: {type: object, x-kubernetes-preserve-unknown-fields: true}

apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: clustersetservices.federation.quorate.io
  labels: {federation.quorate.io/services-api: "true"}
spec:
  group: federation.quorate.io
  scope: Namespaced
  names: {plural: clustersetservices, singular: clustersetservice, kind: ClusterSetService}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        description: >-
          All exports of one service, as this cluster reaches them. The hub writes it, and the cluster derives the
          ServiceImport from it, also while the hub is away.
        type: object
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata: {type: object}
          spec:
            type: object
            # Applied as a whole. Server-side apply would turn a granular map that loses its last key into null.
            x-kubernetes-map-type: atomic
            properties:
              region: {type: string, description: The region of this cluster.}
              exports:
                description: One entry for each exporting cluster, oldest first, with its route and its endpoints.
                type: array
                items: {type: object, x-kubernetes-preserve-unknown-fields: true}
              sources:
                description: The source ranges that the pods of this cluster's export see, by calling cluster.
                type: object
                additionalProperties: {type: array, items: {type: string}}
              admitted:
                description: The source ranges that the node ports of this cluster's export admit, by cluster.
                type: object
                additionalProperties: {type: array, items: {type: string}}

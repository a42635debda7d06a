apiVersion: custom.example.com/v1
kind: Blob
metadata: {name: anything}
content: {list: [{a: 1}], text: t}
status: {phase: own}
needs:
  - apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: blobs.custom.example.com}
    spec:
      group: custom.example.com
      scope: Cluster
      names: {plural: blobs, kind: Blob, listKind: Blobs}
      versions:
        - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}

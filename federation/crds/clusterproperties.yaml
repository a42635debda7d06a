apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: clusterproperties.about.k8s.io
  labels: {federation.quorate.io/services-api: "true"}
  annotations:
    api-approved.kubernetes.io: https://github.com/kubernetes/enhancements/tree/master/keps/sig-multicluster/2149-clusterid
spec:
  group: about.k8s.io
  scope: Cluster
  names: {plural: clusterproperties, singular: clusterproperty, kind: ClusterProperty}
  versions:
  - name: v1beta1
    served: true
    storage: true
    additionalPrinterColumns: &columns
    - {name: Value, type: string, jsonPath: .spec.value}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema: &schema
      openAPIV3Schema:
        description: One fact about this cluster, such as its name in the federation.
        type: object
        required: [spec]
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata: {type: object}
          spec:
            type: object
            required: [value]
            properties:
              value: {type: string, minLength: 1, maxLength: 131072}
  - name: v1alpha1
    served: true
    storage: false
    additionalPrinterColumns: *columns
    schema: *schema

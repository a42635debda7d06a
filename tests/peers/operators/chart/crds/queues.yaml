apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: queues.chart.test}
spec:
  group: chart.test
  scope: Namespaced
  names: {plural: queues, kind: Queue}
  versions:
  - name: v1
    served: true
    storage: true
    additionalPrinterColumns:
    - {name: Size, type: integer, jsonPath: .spec.size}
    - {name: Order, type: string, jsonPath: .spec.order}
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            description: What is wanted of a queue.
            required: [size]
            properties:
              order: {type: string, enum: [Fifo, Lifo], default: Fifo, description: Who is next.}
              size:
                type: integer
                description: How many may wait.
                x-kubernetes-validations: [{rule: self >= oldSelf, message: may only grow}]

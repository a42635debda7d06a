apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: reservations.scheduling.quorate.io
  labels: {scheduling.quorate.io/api: v1alpha1}
spec:
  group: scheduling.quorate.io
  scope: Namespaced
  names: {kind: Reservation, listKind: ReservationList, plural: reservations, singular: reservation}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Node, type: string, jsonPath: .spec.nodeName}
    - {name: Owner, type: string, jsonPath: .spec.owner.name}
    - {name: Phase, type: string, jsonPath: .status.phase}
    - {name: Expires, type: string, jsonPath: .spec.expirationTime}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        description: Resources and host ports of a node, held for the next pod of a controller. The binding of that pod deletes it.
        type: object
        required: [spec]
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata: {type: object}
          spec:
            type: object
            required: [nodeName, owner, expirationTime]
            properties:
              nodeName: {type: string, maxLength: 253, pattern: '^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$'}
              owner:
                description: The controller, in this namespace, whose next pod gets the room.
                type: object
                required: [kind, name]
                properties:
                  kind: {type: string, minLength: 1}
                  name: {type: string, minLength: 1}
              podName: {description: "If set, only a pod of this name gets the room.", type: string}
              replaces: {description: The name of the pod that is being moved., type: string}
              schedulerName: {description: The scheduler of the next pod., type: string, default: default-scheduler}
              priority: {description: Only a pod of a higher priority can take the room., type: integer, format: int32, default: 0}
              expirationTime: {description: When the reservation is deleted if no pod has come., type: string, format: date-time}
              requests:
                type: object
                maxProperties: 32
                additionalProperties: {x-kubernetes-int-or-string: true, anyOf: [{type: integer}, {type: string}], minimum: 0, maxLength: 32, pattern: '^[0-9]+(\.[0-9]+)?([KMGTPE]i|[numkMGTPE]|[eE][0-9]+)?$'}
              ports:
                type: array
                maxItems: 64
                items:
                  type: object
                  required: [hostPort]
                  properties:
                    hostPort: {type: integer, minimum: 1, maximum: 65535}
                    protocol: {type: string, enum: [TCP, UDP, SCTP], default: TCP}
                    hostIP: {type: string, pattern: '^[0-9a-fA-F.:]*$'}
          status:
            type: object
            properties:
              phase:
                description: With Held the built-in scheduler will send the pod here. With NoScheduler the room is held, but no scheduler will.
                type: string

apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: reschedulepolicies.scheduling.quorate.io
  labels: {scheduling.quorate.io/api: v1alpha1}
spec:
  group: scheduling.quorate.io
  scope: Cluster
  names: {kind: ReschedulePolicy, listKind: ReschedulePolicyList, plural: reschedulepolicies, singular: reschedulepolicy}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Interval, type: integer, jsonPath: .spec.intervalSeconds}
    - {name: Last-Run, type: date, jsonPath: .status.lastRunTime}
    - {name: Planned, type: integer, jsonPath: .status.planned}
    - {name: Moved, type: integer, jsonPath: .status.moved}
    - {name: Result, type: string, jsonPath: '.status.conditions[?(@.type=="Complete")].reason'}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        description: Plans and applies moves of pods at an interval, as quorate reschedule does once.
        type: object
        required: [spec]
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata: {type: object}
          spec:
            type: object
            required: [goals]
            properties:
              intervalSeconds: {description: From the start of one run to the start of the next., type: integer, minimum: 1, maximum: 31536000, default: 600}
              suspend: {description: Stops the current run and starts no other., type: boolean}
              dryRun: {description: Shows the plan in the status and moves nothing., type: boolean}
              namespaces:
                description: Only pods of these namespaces are moved. Empty means all.
                type: array
                items: {type: string, maxLength: 63, pattern: '^[a-z0-9]([-a-z0-9]*[a-z0-9])?$'}
              goals:
                type: object
                minProperties: 1
                properties:
                  fit: {description: "Move pods that break their affinity, taints or spread, or that prefer another node.", type: boolean}
                  balance:
                    description: Even out the requested CPU and memory of the nodes.
                    type: object
                    properties:
                      tolerancePercent: {description: How far from the mean a node's load may be., type: integer, minimum: 1, maximum: 100, default: 10}
                  emptyNodes: {description: Cordon these nodes and move their pods away., type: array, items: {type: string}}
                  makeRoomFor: {description: "Pending pods, as NAMESPACE/NAME.", type: array, items: {type: string}}
                  defragment:
                    description: Make room for so many pods of this shape.
                    type: object
                    required: [shape]
                    properties:
                      shape:
                        type: object
                        minProperties: 1
                        additionalProperties: {x-kubernetes-int-or-string: true, anyOf: [{type: integer}, {type: string}], minimum: 0, maxLength: 32, pattern: '^[0-9]+(\.[0-9]+)?([KMGTPE]i|[numkMGTPE]|[eE][0-9]+)?$'}
                      count: {type: integer, minimum: 1, maximum: 100000, default: 1}
                  failing:
                    description: Move a pod that is not ready after so many restarts to another node.
                    type: object
                    properties:
                      restarts: {type: integer, minimum: 1, default: 5}
              limits:
                type: object
                properties:
                  maxMovesPerHour: {description: Counts the moves of all policies and commands., type: integer, minimum: 1, default: 60}
                  waveSize: {description: How many pods move at once., type: integer, minimum: 1, maximum: 100, default: 10}
                  cascadeDepth: {description: How many levels of other pods may move to make room for a move., type: integer, minimum: 0, maximum: 3, default: 0}
                  budgetPercent: {description: The share of a budget's allowed disruptions that one plan may spend., type: integer, minimum: 0, maximum: 100}
                  belowPriority: {description: Only pods of a lower priority are moved., type: integer}
                  moveJobs: {description: Also move the pods of Jobs., type: boolean}
                  deleteEmptyDirData: {description: Also move pods with emptyDir volumes. Their data is lost., type: boolean}
                  timeoutSeconds: {description: How long a wave may wait for its budgets or its replacements., type: integer, minimum: 1, maximum: 86400, default: 300}
                  budgetEventAfterSeconds: {description: A budget that has blocked for this long gets an event., type: integer, minimum: 0, default: 600}
          status:
            type: object
            properties:
              observedGeneration: {type: integer}
              lastRunTime: {type: string, format: date-time}
              planned: {type: integer}
              moved: {type: integer}
              plan: {description: The first lines of the last plan., type: array, items: {type: string}}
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

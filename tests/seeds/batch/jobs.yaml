apiVersion: batch/v1
kind: Job
metadata: {name: minimal}
spec:
  template: {spec: {restartPolicy: Never, containers: [{name: c, image: "i:1"}]}}
probes:
- spec: {maxFailedIndexes: 1, successPolicy: {rules: [{succeededCount: 1}]}}
- spec: {managedBy: nobody, completions: 2}
- spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {job-name: other}}}}
- spec: {template: {metadata: {labels: {a: b}}}}
- {metadata: {labels: {a: b}}, spec: {template: {metadata: {labels: {a: b}}}}}
- status: {conditions: [{type: Complete, status: "True"}, {type: Failed, status: "True"}], active: 1, terminating: 1, ready: 2}
- status: {conditions: [{type: Complete, status: "True"}, {type: FailureTarget, status: "True"}, {type: SuccessCriteriaMet, status: "True"}], startTime: "2020-01-01T01:00:00Z", completionTime: "2020-01-01T00:00:00Z"}
- status: {conditions: [{type: Failed, status: "True"}, {type: SuccessCriteriaMet, status: "True"}], uncountedTerminatedPods: {succeeded: [a, ""], failed: [a]}}
- status: {completedIndexes: "0", failedIndexes: "", completionTime: "2020-01-01T00:00:00Z"}
---
apiVersion: batch/v1
kind: Job
metadata: {name: indexed}
spec:
  template: {spec: {restartPolicy: Never, containers: [{name: c, image: "i:1"}]}}
  completionMode: Indexed
  completions: 10
  parallelism: 2
  backoffLimitPerIndex: 1
  maxFailedIndexes: 5
  podReplacementPolicy: Failed
  managedBy: example.com/queue
  successPolicy: {rules: [{succeededIndexes: "0,2-4", succeededCount: 2}]}
  podFailurePolicy:
    rules:
    - {action: FailIndex, onExitCodes: {containerName: c, operator: In, values: [1, 42]}}
    - {action: Ignore, onPodConditions: [{type: DisruptionTarget}]}
status: {startTime: "2020-01-01T00:00:00Z", active: 2, ready: 1, terminating: 1, succeeded: 3, failed: 1, completedIndexes: "0,2-3", failedIndexes: "5",
  uncountedTerminatedPods: {succeeded: [a], failed: [b]}}
probes:
- spec: {completions: 12}
- spec: {completions: 12, parallelism: 12}
- spec: {completions: 200000, parallelism: 200000, maxFailedIndexes: null}
- spec: {completions: 200000, maxFailedIndexes: 200001}
- spec: {completions: 200000, parallelism: 200000, maxFailedIndexes: null, backoffLimitPerIndex: null, podFailurePolicy: null}
- spec: {completions: 200000, parallelism: 20000, maxFailedIndexes: null, backoffLimitPerIndex: null, podFailurePolicy: null}
- spec: {podReplacementPolicy: TerminatingOrFailed, template: {spec: {restartPolicy: OnFailure}}}
- spec: {podFailurePolicy: {rules: [{}, {action: Count, onExitCodes: {containerName: x, operator: In, values: [2, 0, 2]}, onPodConditions: [{type: A, status: B}]}]}}
- spec: {successPolicy: {rules: [{}, {succeededIndexes: 1-2-3}, {succeededIndexes: "3,2"}, {succeededIndexes: 1-10}, {succeededIndexes: "1", succeededCount: 11}]}}
- status: {completedIndexes: "0,4-6", failedIndexes: "1,x,5"}
- status: {succeeded: 2, failed: 0, startTime: "2020-01-01T01:00:00Z"}
- status: {conditions: [{type: Complete, status: "True"}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: suspended}
spec:
  suspend: true
  manualSelector: true
  selector: {matchLabels: {app: a}}
  template: {metadata: {labels: {app: a}}, spec: {restartPolicy: OnFailure, containers: [{name: c, image: "i:1"}]}}
  parallelism: 3
  backoffLimit: 2
  activeDeadlineSeconds: 60
  ttlSecondsAfterFinished: 60
status: {startTime: "2020-01-01T00:00:00Z", conditions: [{type: Suspended, status: "True", reason: Asked, message: asked, lastProbeTime: "2020-01-01T00:00:00Z", lastTransitionTime: "2020-01-01T00:00:00Z"}]}
probes:
- spec: {template: {metadata: {annotations: {a: b}}, spec: {nodeSelector: {a: b}, tolerations: [{operator: Exists}], schedulingGates: [{name: a}]}}}
- spec: {template: {spec: {affinity: {nodeAffinity: {}}, containers: [{name: c, image: "i:1", resources: {limits: {cpu: "1"}}}]}}}
- spec: {template: {spec: {hostname: other}}}
- status: {startTime: "2020-01-01T01:00:00Z"}
---
apiVersion: batch/v1
kind: Job
metadata: {name: com.plete}
spec:
  template: {spec: {restartPolicy: Never, containers: [{name: c, image: "i:1"}]}}
status: {startTime: "2020-01-01T00:00:00Z", completionTime: "2020-01-01T01:00:00Z", succeeded: 1,
  conditions: [{type: SuccessCriteriaMet, status: "True"}, {type: Complete, status: "True"}]}
mutate: false
probes:
- status: {conditions: null}
- status: {completionTime: "2020-01-01T00:00:00Z"}
- spec: {completionMode: Indexed}
---
apiVersion: batch/v1
kind: Job
metadata: {name: succeeding}
spec:
  template: {spec: {restartPolicy: Never, containers: [{name: c, image: "i:1"}]}}
status: {conditions: [{type: SuccessCriteriaMet, status: "True"}]}
mutate: false

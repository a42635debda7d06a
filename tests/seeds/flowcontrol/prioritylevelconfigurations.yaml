apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata: {name: minimal}
spec: {type: Limited, limited: {limitResponse: {type: Reject}}}
probes:
  - metadata: {name: catch-all}
  - metadata: {name: exempt}
  - metadata: {annotations: {flowcontrol.k8s.io/v1beta3-preserve-zero-concurrency-shares: ""}}
  - spec: {type: Exempt}
  - spec: {type: Exempt, limited: null, exempt: {nominalConcurrencyShares: -1, lendablePercent: 101}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata: {name: full}
spec:
  type: Limited
  limited:
    nominalConcurrencyShares: 7
    lendablePercent: 20
    borrowingLimitPercent: 150
    limitResponse: {type: Queue, queuing: {queues: 64, handSize: 10, queueLengthLimit: 5}}
status:
  conditions: [{type: Reviewed, status: "True", reason: ByHand, message: fine, lastTransitionTime: "2026-01-01T00:00:00Z"}]
probes:
  - spec: {limited: {limitResponse: {queuing: {handSize: 11}}}}
  - spec: {limited: {limitResponse: {type: Reject}}}

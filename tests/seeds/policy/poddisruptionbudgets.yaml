apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: minimal}
spec: {minAvailable: 1}
probes:
- spec: {maxUnavailable: 101%}
- spec: {selector: {matchExpressions: [{key: pdb.kubernetes.io/deprecated-v1beta1-empty-selector-match, operator: Exists}]}}
- spec: {selector: {matchExpressions: [{key: pdb.kubernetes.io/deprecated-v1beta1-empty-selector-match, operator: DoesNotExist}]}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: full}
spec: {maxUnavailable: 10%, unhealthyPodEvictionPolicy: AlwaysAllow, selector: {matchLabels: {a: b}, matchExpressions: [{key: c, operator: In, values: [d]}]}}
status: {observedGeneration: 1, disruptionsAllowed: 1, currentHealthy: 4, desiredHealthy: 3, expectedPods: 5, disruptedPods: {p: "2020-01-01T00:00:00Z"},
  conditions: [{type: Available, status: "True", reason: Fine, message: fine, lastTransitionTime: "2020-01-01T00:00:00Z"}]}
probes:
- status: {expectedPods: -1, conditions: [{type: A, status: Maybe}]}

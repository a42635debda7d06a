apiVersion: v1
kind: ResourceQuota
metadata: {name: minimal}
probes:
- spec: {hard: {cpu: 2, limits.cpu: 1, hugepages-2Mi: 2Mi}}
- spec: {hard: {storage: 1}}
- spec: {hard: {cpu: 1}, scopes: [BestEffort, NotBestEffort]}
- spec: {hard: {secrets: 1}, scopeSelector: {matchExpressions: [{scopeName: Terminating, operator: DoesNotExist}]}}
- spec: {scopeSelector: {matchExpressions: [{scopeName: Terminating, operator: Exists}, {scopeName: NotTerminating, operator: Exists}]}}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: full}
spec:
  hard: {pods: 1, limits.cpu: 1, count/jobs.batch: 1}
  scopes: [Terminating]
  scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [a]}]}
status: {hard: {pods: 1, limits.cpu: 1}, used: {pods: 1}}

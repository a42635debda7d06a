apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: minimal}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "team:reader"}
rules: [{verbs: [get], apiGroups: [""], resources: [pods], resourceNames: [p]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: aggregated}
rules: [{verbs: [get], nonResourceURLs: [/metrics]}]
aggregationRule: {clusterRoleSelectors: [{matchLabels: {a: b}, matchExpressions: [{key: c, operator: In, values: [d]}]}]}
probes:
- aggregationRule: {clusterRoleSelectors: [{matchExpressions: [{key: a, operator: In}]}]}

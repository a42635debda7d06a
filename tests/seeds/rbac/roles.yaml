apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: minimal}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: "team:reader"}
rules: [{verbs: [get], apiGroups: [""], resources: [pods], resourceNames: [p]}]
probes:
- rules: [{}, {verbs: [get], nonResourceURLs: [/a], resources: [b]}]

apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: minimal}
spec:
  policyName: p
probes:
- spec: {matchResources: {resourceRules: [{operations: [DELETE]}]}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: named}
spec:
  policyName: p
  paramRef: {name: a, namespace: b, parameterNotFoundAction: Allow}
  matchResources:
    matchPolicy: Exact
    namespaceSelector: {matchLabels: {a: b}}
    objectSelector: {matchLabels: {a: b}}
    resourceRules:
    - {operations: [UPDATE], apiGroups: [example.com], apiVersions: [v1], resources: [things], resourceNames: [a], scope: Namespaced}
    excludeResourceRules: [{operations: [CREATE], apiGroups: [example.com], apiVersions: [v1], resources: [things]}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: selected}
spec:
  policyName: p
  paramRef:
    selector: {matchLabels: {a: b}, matchExpressions: [{key: c, operator: In, values: [d]}]}
    parameterNotFoundAction: Deny

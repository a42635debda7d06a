apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: minimal}
spec:
  policyName: p
  validationActions: [Deny]
probes:
- spec: {validationActions: [Deny, Warn, Warn], paramRef: {}}
- spec: {policyName: null, validationActions: null, paramRef: {name: a, selector: {}}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: named}
spec:
  policyName: p
  validationActions: [Deny]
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
kind: ValidatingAdmissionPolicyBinding
metadata: {name: selected}
spec:
  policyName: p
  validationActions: [Deny]
  paramRef:
    selector: {matchLabels: {a: b}, matchExpressions: [{key: c, operator: In, values: [d]}]}
    parameterNotFoundAction: Deny

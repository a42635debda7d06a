apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: minimal}
spec:
  matchConstraints:
    resourceRules: [{operations: [CREATE], apiGroups: [example.com], apiVersions: [v1], resources: [things]}]
  validations: [{expression: "true"}]
probes:
- spec: {validations: null, paramKind: {apiVersion: a/b/c}, variables: [{name: in}]}
- spec: {validations: [{message: "a\nb", messageExpression: " "}], auditAnnotations: [{key: a}, {key: a}]}
- status: {typeChecking: {expressionWarnings: [{}, {fieldRef: "a["}, {fieldRef: "a[b]"}, {fieldRef: "!"}, {fieldRef: "-"}]}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: full}
spec:
  failurePolicy: Ignore
  paramKind: {apiVersion: apps/v1, kind: Deployment}
  matchConditions: [{name: never, expression: "false"}]
  variables: [{name: one, expression: "1"}]
  matchConstraints:
    matchPolicy: Exact
    namespaceSelector: {matchLabels: {a: b}}
    objectSelector: {matchLabels: {a: b}}
    resourceRules:
    - {operations: [UPDATE], apiGroups: [example.com], apiVersions: [v1], resources: [things], resourceNames: [a], scope: Namespaced}
    excludeResourceRules: [{operations: [CREATE], apiGroups: [example.com], apiVersions: [v1], resources: [things]}]
  validations: [{expression: "true", message: refused, messageExpression: "'refused'", reason: Forbidden}]
  auditAnnotations: [{key: seen, valueExpression: "'a'"}]
status:
  observedGeneration: 1
  typeChecking: {expressionWarnings: [{fieldRef: "spec.validations[0].expression", warning: w}]}
  conditions: [{type: Ready, status: "True", observedGeneration: 1, lastTransitionTime: "2020-01-01T00:00:00Z", reason: Done, message: done}]

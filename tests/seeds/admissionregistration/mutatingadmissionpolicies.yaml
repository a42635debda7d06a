apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: minimal}
spec:
  matchConstraints:
    resourceRules: [{operations: [CREATE], apiGroups: [example.com], apiVersions: [v1], resources: [things]}]
  reinvocationPolicy: Never
  mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{}"}}]
probes:
- spec: {mutations: [{}, {patchType: JSONPatch, applyConfiguration: {}}], reinvocationPolicy: null}
- spec: {mutations: null, matchConstraints: {resourceRules: [{operations: [DELETE]}]}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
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
  reinvocationPolicy: IfNeeded
  mutations: [{patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'remove', path: '/a'}]"}}]

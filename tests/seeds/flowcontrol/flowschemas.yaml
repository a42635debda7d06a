apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata: {name: minimal}
spec: {priorityLevelConfiguration: {name: global-default}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata: {name: full}
spec:
  priorityLevelConfiguration: {name: workload-low}
  matchingPrecedence: 7000
  distinguisherMethod: {type: ByNamespace}
  rules:
    - subjects:
        - {kind: User, user: {name: ada}}
        - {kind: Group, group: {name: builders}}
        - {kind: ServiceAccount, serviceAccount: {namespace: ci, name: runner}}
      resourceRules: [{verbs: [get, list], apiGroups: ["*"], resources: [pods], namespaces: [ci], clusterScope: true}]
      nonResourceRules: [{verbs: ["*"], nonResourceURLs: [/logs/*]}]
status:
  conditions: [{type: Reviewed, status: "True", reason: ByHand, message: fine, lastTransitionTime: "2026-01-01T00:00:00Z"}]
probes:
  - spec: {matchingPrecedence: 1}
  - metadata: {name: catch-all}
  - spec:
      rules:
        - subjects: [{kind: ServiceAccount, serviceAccount: {namespace: ci, name: "*"}, user: {name: a}, group: {name: b}}]
          resourceRules: [{verbs: [get], apiGroups: [""], resources: ["*", a], namespaces: ["*", a]}, {}]
          nonResourceRules: [{verbs: [post], nonResourceURLs: [/, /a b, /a//b, /a*, /*/*]}, {nonResourceURLs: ["*", /a]}]

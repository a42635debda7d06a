apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: minimal}
webhooks:
- {name: a.example.com, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: "https://a.example.com"}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: full}
webhooks:
- name: a.example.com
  sideEffects: NoneOnDryRun
  admissionReviewVersions: [v1beta1, v2]
  clientConfig: {service: {namespace: hooks, name: hook, path: /check, port: 8443}, caBundle: QQ==}
  rules: [{operations: [UPDATE], apiGroups: [example.com], apiVersions: [v1], resources: [things/status], scope: Cluster}]
  failurePolicy: Ignore
  matchPolicy: Exact
  timeoutSeconds: 5
  namespaceSelector: {matchLabels: {a: b}, matchExpressions: [{key: c, operator: In, values: [d]}]}
  objectSelector: {matchLabels: {a: b}}
  matchConditions: [{name: never, expression: "false"}]
  reinvocationPolicy: IfNeeded

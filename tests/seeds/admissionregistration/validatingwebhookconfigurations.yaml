apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: minimal}
webhooks:
- {name: a.example.com, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: "https://a.example.com"}}
probes:
- metadata: {name: a.static.k8s.io}
- webhooks: [{name: a.b}, {name: a.b, admissionReviewVersions: [v2, v2], matchConditions: [{}]}]
- webhooks: [{name: a.example.com, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: "http://u:p@/a?b#c"}}]
- webhooks: [{name: a.example.com, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: "https://a:b"}}]
- webhooks: [{name: a.example.com, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: "https://a b"}}]
- webhooks: [{name: a.example.com, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: "https://a/%zz"}}]
- webhooks: [{name: a.example.com, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: ":a"}}]
- webhooks: [{name: a.example.com, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: "1:2"}}]
- webhooks: [{name: a.example.com, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: "https://[::1]:1/"}}]
- webhooks: [{name: a.example.com, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {service: {name: a, port: 0, path: a//b}}}]
- webhooks: [{name: a.example.com, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: "https://a"}, rules: [
    {operations: ["*", GET], apiGroups: ["*", a], apiVersions: ["*", ""], resources: ["*/*", "*", a, a/*, a/b, ""]}]}]
- webhooks: [{name: a.example.com, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: "https://a"}, rules: [
    {operations: ["*"], apiGroups: [authentication.k8s.io], apiVersions: [v1], resources: [tokenreviews, selfsubjectreviews]}]}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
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

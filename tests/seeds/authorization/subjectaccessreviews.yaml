apiVersion: authorization.k8s.io/v1
kind: SubjectAccessReview
metadata: {}
spec:
  user: ann
  uid: u
  groups: [team]
  extra: {a: [b]}
  resourceAttributes:
    {namespace: a, verb: list, group: apps, version: v1, resource: deployments, subresource: status, name: d,
     fieldSelector: {requirements: [{key: metadata.name, operator: In, values: [d]}]},
     labelSelector: {requirements: [{key: a, operator: NotIn, values: [b]}]}}
probes:
- spec: {resourceAttributes: {fieldSelector: {rawSelector: a, requirements: [{operator: In}]}, labelSelector: {requirements: null}}}
- spec: {resourceAttributes: {fieldSelector: {rawSelector: a, requirements: null}, labelSelector: {rawSelector: a=b, requirements: null}}}
- spec: {groups: ["system:unauthenticated"], resourceAttributes: null, nonResourceAttributes: {verb: get, path: /version}}

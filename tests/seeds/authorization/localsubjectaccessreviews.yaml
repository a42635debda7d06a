apiVersion: authorization.k8s.io/v1
kind: LocalSubjectAccessReview
metadata: {}
spec: {user: ann, resourceAttributes: {namespace: seeds, verb: get, resource: pods}}
probes:
- {spec: {nonResourceAttributes: {path: /a}, resourceAttributes: {namespace: b}}}

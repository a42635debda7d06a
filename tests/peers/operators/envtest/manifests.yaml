# envtest adds the conversion webhook, and turns the services into URLs.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: sites.web.test}
spec:
  group: web.test
  scope: Namespaced
  names: {plural: sites, kind: Site}
  versions:
  - name: v1
    served: true
    storage: false
    subresources: {status: {}}
    schema:
      openAPIV3Schema:
        type: object
        properties:
          address: {type: string}
          status: &status {type: object, properties: {observed: {type: integer}}}
  - name: v2
    served: true
    storage: true
    subresources: {status: {}}
    schema:
      openAPIV3Schema:
        type: object
        properties:
          host: {type: string, x-kubernetes-validations: [{rule: self == oldSelf, message: is immutable}]}
          port: {type: string}
          status: *status
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: sites}
webhooks:
- name: mutate.web.test
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {namespace: default, name: sites, path: /mutate-web-test-v2-site}}
  rules: [{apiGroups: [web.test], apiVersions: [v2], resources: [sites], operations: [CREATE, UPDATE]}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: sites}
webhooks:
- name: validate.web.test
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {namespace: default, name: sites, path: /validate-web-test-v2-site}}
  rules: [{apiGroups: [web.test], apiVersions: [v2], resources: [sites], operations: [CREATE, UPDATE, DELETE]}]

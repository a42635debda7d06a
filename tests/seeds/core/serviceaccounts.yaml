apiVersion: v1
kind: ServiceAccount
metadata: {name: minimal}
needs: [{apiVersion: v1, kind: Secret, metadata: {name: anchor}}]
probes:
- metadata: {annotations: {kubernetes.io/enforce-mountable-secrets: "true"}}
- {subresource: token, metadata: {name: other}}
- {subresource: token, metadata: {uid: other}}
- {subresource: token, spec: {expirationSeconds: 599}}
- {subresource: token, spec: {attestations: {a: [b]}}}
- {subresource: token, spec: {audiences: [a], boundObjectRef: {kind: Secret, name: anchor}}}
- {subresource: token, spec: {boundObjectRef: {kind: Secret, name: anchor, uid: other}}}
- {subresource: token, spec: {boundObjectRef: {kind: Pod, name: absent}}}
- {subresource: token, spec: {boundObjectRef: {apiVersion: v1, kind: Service, name: a}}}
- {subresource: token, spec: {boundObjectRef: {apiVersion: admissionregistration.k8s.io/v1, kind: MutatingWebhookConfiguration}}}
- subresource: token
  spec:
    boundObjectRef: {apiVersion: admissionregistration.k8s.io/v1, kind: MutatingWebhookConfiguration}
    attestations: {admissionReviewAPIGroups: [apps]}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: full}
secrets: [{name: a, namespace: b}]
imagePullSecrets: [{name: a}]
automountServiceAccountToken: true

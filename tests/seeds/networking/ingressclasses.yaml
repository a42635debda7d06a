apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: minimal}
spec: {controller: example.com/edge}
probes:
- spec: {controller: edge}
- spec: {parameters: {namespace: a}}
- spec: {parameters: {kind: K, name: a, scope: Namespace}}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: full, annotations: {ingressclass.kubernetes.io/is-default-class: "true"}}
spec: {controller: example.com/other, parameters: {apiGroup: example.com, kind: Edge, name: e, scope: Namespace, namespace: a}}

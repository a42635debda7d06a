apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: minimal}
spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}
probes:
- metadata: {annotations: {kubernetes.io/ingress.class: a}}
- {metadata: {annotations: {kubernetes.io/ingress.class: a}}, spec: {ingressClassName: a}}
- {metadata: {annotations: {kubernetes.io/ingress.class: a}}, spec: {ingressClassName: b}}
- spec: {defaultBackend: {service: {port: {name: http}}}}
- spec: {defaultBackend: {service: null, resource: {kind: a/b}}}
- spec: {rules: [{host: 010.0.0.1, http: {paths: [{path: "a//./../%2f/..", pathType: Exact}, {path: a, pathType: ImplementationSpecific}, {}]}}]}
- spec: {tls: [{hosts: ["a.*"], secretName: A}]}
- status: {loadBalancer: {ingress: [{ip: 01.2.3.4}, {ip: "::ffff:1.2.3.4"}, {hostname: 1.2.3.4}]}}
- status: {loadBalancer: {ingress: [{ip: "2001:DB8::1"}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: full}
spec:
  ingressClassName: edge
  tls: [{hosts: [a.example, "*.b.example"], secretName: tls}]
  rules:
  - {host: a.example, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}]}}
  - {host: "*.b.example", http: {paths: [{pathType: ImplementationSpecific, backend: {resource: {apiGroup: example.com, kind: Bucket, name: b}}}]}}
  - {host: c.example}
  - {}
status: {loadBalancer: {ingress: [{ip: 192.0.2.1, ports: [{port: 80, protocol: TCP, error: Busy}]}, {hostname: balancer.example}]}}

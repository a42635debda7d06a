apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: minimal}
spec: {podSelector: {}}
probes:
- spec: {egress: [{}]}
- spec: {policyTypes: [Ingress, Egress, Both]}
- spec: {ingress: [{ports: [{endPort: 5}, {port: http, endPort: 5}, {port: 9, endPort: 0}, {protocol: ICMP}]}]}
- spec: {ingress: [{from: [{}, {podSelector: {}, ipBlock: {}}]}]}
- spec: {egress: [{to: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.0.0.0/8, 11.0.0.0/9, 10.0.0.1/9, 010.0.0.0/9, 10.0.0.0/09, "::ffff:10.0.0.0/112", x]}}]}]}
- spec: {egress: [{to: [{ipBlock: {cidr: "2001:0DB8::/32"}}]}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: full}
spec:
  podSelector: {matchLabels: {role: db}}
  policyTypes: [Ingress, Egress]
  ingress: [{ports: [{port: http}], from: [{podSelector: {matchLabels: {a: b}}, namespaceSelector: {matchExpressions: [{key: c, operator: Exists}]}}]}]
  egress: [{ports: [{protocol: UDP, port: 53, endPort: 60}], to: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}}]}]

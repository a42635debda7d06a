apiVersion: networking.k8s.io/v1
kind: ServiceCIDR
metadata: {name: minimal}
spec: {cidrs: ["fd00:1::/112"]}
probes:
- spec: {cidrs: ["fd00:1::/112", 10.200.0.0/24]}
- spec: {cidrs: ["fd00:1::/112", "FD00:2::/112"]}
- spec: {cidrs: [10.200.0.1/24]}
- spec: {cidrs: [a, b, c]}
---
apiVersion: networking.k8s.io/v1
kind: ServiceCIDR
metadata: {name: ready}
spec: {cidrs: ["fd00:2::/112"]}
status: {conditions: [{type: Ready, status: "True", reason: Fine, message: fine, lastTransitionTime: "2020-01-01T00:00:00Z"}]}

apiVersion: networking.k8s.io/v1
kind: IPAddress
metadata: {name: 192.0.2.7}
spec: {parentRef: {resource: gateways, name: g}}
probes:
- spec: {parentRef: null}
- spec: {parentRef: {resource: a/b, name: null, namespace: ..}}
---
apiVersion: networking.k8s.io/v1
kind: IPAddress
metadata: {name: "2001:db8::7"}
spec: {parentRef: {group: example.com, resource: Gateways, namespace: a, name: G}}
---
apiVersion: networking.k8s.io/v1
kind: IPAddress
metadata: {name: "2001:db8:0::8"}
spec: {parentRef: {resource: gateways, name: g}}
mutate: false

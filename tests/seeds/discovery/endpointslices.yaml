apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: minimal}
addressType: IPv4
endpoints: [{addresses: [10.0.0.1]}]
probes:
- addressType: IPv6
- endpoints: [{addresses: [010.0.0.1, 127.0.0.1, "fe80::1", 224.0.0.1]}, {}]
- endpoints: [{addresses: [10.0.0.1], deprecatedTopology: {"not a key": a}}]
- endpoints: [{addresses: [10.0.0.1], hints: {forZones: [{name: a}, {name: a}], forNodes: [{name: A}]}}]
- ports: [{protocol: ""}, {}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: full}
addressType: IPv6
ports: [{name: http, port: 80, protocol: TCP, appProtocol: example.com/h}, {name: all}]
endpoints:
- addresses: ["2001:db8::1", "2001:db8::2"]
  conditions: {ready: true, serving: true, terminating: false}
  hostname: h
  nodeName: node
  zone: z
  targetRef: {kind: Pod, name: p}
  hints: {forZones: [{name: z}], forNodes: [{name: node}]}
probes:
- endpoints: [{addresses: ["2001:DB8::1"]}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: named}
addressType: FQDN
endpoints: [{addresses: [a.example.]}]
ports: [{}]
probes:
- endpoints: [{addresses: [example., "", aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa.example]}]

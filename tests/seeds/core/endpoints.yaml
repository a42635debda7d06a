apiVersion: v1
kind: Endpoints
metadata: {name: minimal}
subsets: [{addresses: [{ip: 10.0.0.1}]}]
probes:
- subsets: [{addresses: [{ip: 0127.0.0.1}, {ip: "::ffff:10.0.0.1"}]}]
- subsets: [{notReadyAddresses: [{ip: "2001:DB8::1"}]}]
---
apiVersion: v1
kind: Endpoints
metadata: {name: full}
subsets:
- addresses: [{ip: 10.0.0.2, hostname: h, nodeName: node, targetRef: {kind: Pod, name: p}}, {ip: "2001:db8::1"}]
  notReadyAddresses: [{ip: 10.0.0.1}]
  ports: [{name: b, port: 80, appProtocol: http}, {name: a, port: 53, protocol: UDP}]

apiVersion: v1
kind: Service
metadata: {name: minimal}
spec: {ports: [{port: 80}]}
probes:
- spec: {type: NodePort, ports: [{name: a, port: 53}, {name: b, port: 53, protocol: UDP}]}
- spec: {type: LoadBalancer, externalTrafficPolicy: Local}
- spec: {type: ExternalName, externalName: a.example, externalIPs: [192.0.2.1]}
- spec: {ports: [{name: a, port: 80}, {name: b, port: 80, nodePort: 30001}], externalIPs: [01.2.3.4]}
- spec: {ipFamilyPolicy: RequireDualStack}
- spec: {ipFamilies: [IPv4, IPv6]}
- spec: {ipFamilyPolicy: PreferDualStack, ipFamilies: [IPv4, IPv6]}
- spec: {externalIPs: ["2001:DB8::1"], loadBalancerIP: 01.2.3.4, externalName: a, trafficDistribution: PreferClose}
- metadata: {annotations: {service.kubernetes.io/topology-aware-hints: auto}}
- metadata: {annotations: {service.kubernetes.io/topology-aware-hints: auto, service.kubernetes.io/topology-mode: Disabled}}
- metadata: {annotations: {service.beta.kubernetes.io/load-balancer-source-ranges: "10.0.0.0/8, ,x"}}
---
apiVersion: v1
kind: Service
metadata: {name: fixed}
spec:
  type: NodePort
  selector: {app: a}
  clusterIP: 10.96.0.50
  clusterIPs: [10.96.0.50]
  ipFamilies: [IPv4]
  ipFamilyPolicy: PreferDualStack
  ports: [{name: http, port: 80, targetPort: web, nodePort: 30050, appProtocol: http}, {name: dns, port: 53, protocol: UDP, targetPort: 5353, nodePort: 30051}]
  sessionAffinity: ClientIP
  sessionAffinityConfig: {clientIP: {timeoutSeconds: 60}}
  internalTrafficPolicy: Local
  publishNotReadyAddresses: true
  trafficDistribution: PreferSameNode
probes:
- spec: {clusterIP: 10.1.0.1, clusterIPs: null}
- spec: {clusterIP: "fd00::1", clusterIPs: ["fd00::1"], ipFamilies: null}
- spec: {clusterIPs: [10.96.0.50, 10.96.0.51, 10.96.0.52], ipFamilies: [IPv6, IPv6]}
- spec: {clusterIP: None, clusterIPs: [None, x], ports: null}
- spec: {ports: [{name: a, port: 1, nodePort: 30052}, {name: b, port: 2, nodePort: 30052}]}
- spec: {ports: [{name: a, port: 1}, {name: b, port: 1, protocol: UDP, nodePort: 30052}]}
- spec: {type: ExternalName, externalName: a.example}
- spec: {type: ClusterIP}
---
apiVersion: v1
kind: Service
metadata: {name: balanced}
spec:
  type: LoadBalancer
  clusterIP: 10.96.0.60
  ports: [{port: 443}]
  allocateLoadBalancerNodePorts: false
  externalTrafficPolicy: Local
  healthCheckNodePort: 30060
  externalIPs: [192.0.2.9]
  loadBalancerIP: 192.0.2.1
  loadBalancerClass: example.com/edge
  loadBalancerSourceRanges: [" 10.0.0.0/8"]
status:
  loadBalancer: {ingress: [{ip: 192.0.2.1, ipMode: Proxy, ports: [{port: 443, protocol: TCP, error: Busy}]}, {hostname: balancer.example}]}
  conditions: [{type: Available, status: "True", reason: Fine, message: fine, lastTransitionTime: "2020-01-01T00:00:00Z"}]
probes:
- spec: {ports: [{port: 443, nodePort: 30060}]}
- spec: {healthCheckNodePort: 30061, loadBalancerClass: other}
- spec: {type: ClusterIP}
- status: {loadBalancer: {ingress: [{ip: "2001:DB8::1"}]}}
---
apiVersion: v1
kind: Service
metadata: {name: headless}
spec: {clusterIP: None}
probes:
- spec: {selector: {a: b}}
- spec: {ipFamilyPolicy: SingleStack}
- spec: {ipFamilies: [IPv6]}
- spec: {externalIPs: [192.0.2.1], loadBalancerIP: 192.0.2.1, sessionAffinity: ClientIP}
---
apiVersion: v1
kind: Service
metadata: {name: alias}
spec: {type: ExternalName, externalName: a.example.}
probes:
- spec: {type: NodePort, clusterIP: 10.96.0.70, ports: [{port: 80}]}
- spec: {internalTrafficPolicy: Local}

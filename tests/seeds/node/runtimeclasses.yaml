apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: minimal}
handler: runc
probes:
- {handler: a.b, overhead: {podFixed: {cpu: "-1"}}, scheduling: {tolerations: [{key: a}, {key: a}]}}
- scheduling: {nodeSelector: {beta.kubernetes.io/os: linux}}
- overhead: {podFixed: {hugepages-2Mi: 3Mi}}
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: full}
handler: kata
overhead: {podFixed: {cpu: 100m}}
scheduling:
  nodeSelector: {a: b}
  tolerations: [{key: a, operator: Equal, value: b, effect: NoExecute, tolerationSeconds: 5}]

name: mixed
description: A new node beside released members, and then released nodes beside new members. Pods move in both states.
topology: {members: 3, nodes: 3}
manifests: [../../examples/chaos/app/web.yaml]
load:
- {name: web, http: "http://web/"}
- {name: writes, apiWrites: failover}
faults:
- upgrade: node/node-1
- {drain: node/node-2, for: 2s}
- upgrade: member/member-1
- upgrade: member/member-2
- upgrade: member/member-3
- {drain: node/node-1, for: 2s}
expect:
- noAcknowledgedWriteLost
- errorRate: {load: web, atMost: 1%}
- readyReplicas: {pods: app=web, atLeast: 2}

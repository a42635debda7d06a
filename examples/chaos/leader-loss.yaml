name: leader-loss
description: The leader is killed, and then its successor hangs. Writes resume, and the application does not notice.
topology: {members: 3, nodes: 1}
manifests: [app/web.yaml]
load:
- {name: web, http: "http://web/", timeout: 2s}
- {name: writes, apiWrites: failover, timeout: 2s}
faults:
- {kill: leader, for: 6s}
- {pause: leader, for: 6s}
expect:
- noAcknowledgedWriteLost
- oneLeaderPerTerm
- recovery: {load: writes, within: 5s}
- errorRate: {load: web, atMost: 1%}
- readyReplicas: {pods: app=web, atLeast: 3}

name: half-broken-leader
description: The leader stays alive, but takes no connections; then its successor applies nothing. Each is replaced, and writes resume.
topology: {members: 3, nodes: 1}
manifests: [app/web.yaml]
load:
- {name: web, http: "http://web/", timeout: 2s}
- {name: writes, apiWrites: failover, timeout: 2s}
faults:
- {dropInbound: leader, for: 12s}
- {hangApply: leader, for: 12s}
expect:
- noAcknowledgedWriteLost
- oneLeaderPerTerm
- recovery: {load: writes, within: 8s}
- errorRate: {load: web, atMost: 1%}
- readyReplicas: {pods: app=web, atLeast: 3}

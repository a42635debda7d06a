# quorate-chaos scenario rolling-upgrade.yaml --binary OLD --upgrade-to NEW
name: rolling-upgrade
description: Every member, and then every node, changes to another binary under load.
topology: {members: 3, nodes: 3}
manifests: [app/web.yaml]
load:
- {name: web, http: "http://web/"}
- {name: writes, apiWrites: failover}
faults:
- upgrade: all
expect:
- noAcknowledgedWriteLost
- oneLeaderPerTerm
- recovery: {load: writes, within: 3s}
- errorRate: {load: web, atMost: 1%}
- readyReplicas: {pods: app=web, atLeast: 2}

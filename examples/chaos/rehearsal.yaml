# quorate-chaos scenario rehearsal.yaml --from-snapshot FILE
name: rehearsal
description: A copy of a cluster loses a zone. Put your own zones, namespaces and pods in.
topology: {zones: [a, b, c], members: 3, nodes: 3, memberFlags: [--zone-failover]}
namespaces: [shop]
settleTimeout: 2m
load:
- {name: writes, apiWrites: failover}
faults:
- {kill: zone/a, for: 40s}
expect:
- noAcknowledgedWriteLost
- readyReplicas: {pods: app=web, atLeast: 3}

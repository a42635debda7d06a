name: zone-loss
description: The leader's zone loses power for 70 s. Writes resume, the Service avoids the zone, and its pod is replaced.
topology:
  zones: [a, b, c]
  roundTrip: 20ms
  members: 3
  nodes: 3
  memberFlags: [--zone-failover]
manifests: [app/web.yaml]
load:
- {name: web, http: "http://web/"}
- {name: writes, apiWrites: failover}
faults:
- wait: 5s  # a node avoids only peers that have once answered its probes
- {kill: leader-zone, for: 70s}
expect:
- noAcknowledgedWriteLost
- recovery: {load: writes, within: 3s}
- recovery: {load: web, within: 15s}
- readyReplicas: {pods: app=web, atLeast: 2}
- readyReplicas: {pods: app=web, atLeast: 3, when: end}

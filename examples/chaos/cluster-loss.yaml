name: cluster-loss
description: One of the two clusters that run the application loses power. Clients in a third go on, and the hub moves the replicas.
topology:
  zones: [europe, america, asia]
  roundTrip: 20ms
  hub: {members: 1, zones: [america]}
  clusters:
  - {name: eu, zones: [europe]}
  - {name: us, zones: [america]}
  - {name: asia, zones: [asia]}
namespaces: [shop]
manifests: [app/federated.yaml, app/web.yaml]
load:
- {name: web, http: "http://web.shop.svc.clusterset.local/", from: cluster/asia, timeout: 2s}
- {name: writes, apiWrites: failover}
allowQuorumLoss: true  # of eu, which is lost as a whole
faults:
- wait: 3s
- {kill: cluster/eu, for: 35s}
expect:
- noAcknowledgedWriteLost
- recovery: {load: web, within: 5s}
- readyReplicas: {pods: app=web, atLeast: 1}
- readyReplicas: {pods: app=web, atLeast: 3, when: end}

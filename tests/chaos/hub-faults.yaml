description: An application keeps serving while its hub is away.
topology:
  hub: {members: 3}
  clusters: [{name: eu}, {name: us}]
namespaces: [shop]
manifests: [../../examples/chaos/app/federated.yaml, ../../examples/chaos/app/web.yaml]
load:
- {name: web, http: "http://web.shop.svc.clusterset.local/", from: cluster/us}
- {name: writes, apiWrites: failover}
allowQuorumLoss: true
faults:
- {kill: leader, for: 2s}
- {kill: hub, for: 3s}
- {pause: hub, for: 3s}
- {stop: hub, for: 1s}
- {partition: cluster/eu, from: hub, for: 3s}
expect:
- noAcknowledgedWriteLost
- errorRate: {load: web, atMost: 1%}
- readyReplicas: {pods: app=web, atLeast: 3}

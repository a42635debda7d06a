description: The faults of pods, and the loads, that no ready scenario has.
topology: {members: 1, nodes: 2}
manifests: [../../examples/chaos/app/web.yaml]
load:
- {name: web, http: "http://web.default/", contains: hello}
- {name: port, tcp: "web:80"}
- {name: inside, exec: [probe, exit, "0"], pods: app=web, timeout: 3s}
faults:
- kill: pod/app=web
- stop: pod/app=web
- {pause: pod/app=web, for: 2s}
- {isolate: pods/app=web, for: 4s}
- {drain: zone/a, for: 1s}
- {pause: node, for: 2s}
expect:
- latency: {load: port, percentile: 50, atMost: 1s}
- readyReplicas: {pods: app=web, atLeast: 3, when: end}

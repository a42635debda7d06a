name: node-loss
description: A node loses power, and later one is cut off. The Service avoids each long before the control plane notices.
topology: {members: 1, nodes: 3}
manifests: [app/web.yaml]
load:
- {name: web, http: "http://web/"}
faults:
- wait: 5s  # a node avoids only peers that have once answered its probes
- {kill: node, for: 20s}
- wait: 5s
- {partition: node, for: 20s}
expect:
- recovery: {load: web, within: 15s}
- readyReplicas: {pods: app=web, atLeast: 2}
- readyReplicas: {pods: app=web, atLeast: 3, when: end}

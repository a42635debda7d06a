name: zone-survival
description: Traefik, a web tier and PostgreSQL under Patroni lose the primary's zone, first to a power cut and then to a partition.
topology:
  zones: [a, b, c]
  roundTrip: 2ms
  members: 3
  nodes: 3
  memberFlags: [--load-balancer=nodes]
images:  # images/build ~/.cache/quorate/images patroni traefik
- ~/.cache/quorate/images/patroni.tar
- ~/.cache/quorate/images/traefik.tar
namespaces: [shop]
manifests: [app/shop-passwords.yaml, ../zone-survival/]
settleTimeout: 5m
load:
- {name: pages, http: "http://traefik/", contains: Welcome, rate: 10, timeout: 2s}
- name: orders
  http: "http://traefik/orders/{id}"
  method: PUT
  readBack: "http://traefik/orders/{id}"
  rate: 2
  timeout: 5s
faults:
- wait: 15s  # for Patroni to choose its synchronous standby
- {kill: "zone-of/role in (master, primary)", for: 60s}
- wait: 15s
- {partition: "zone-of/role in (master, primary)", for: 60s}
expect:
- noAcknowledgedWriteLost
- recovery: {load: pages, within: 10s}
- recovery: {load: orders, within: 30s}
- readyReplicas: {pods: app=db, atLeast: 3, when: end}

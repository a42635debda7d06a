description: Faults whose pods are replaced, on every path, and on one port. holding.py checks the requests during each.
topology: {members: 1, nodes: 2, memberFlags: [--service-cidr=10.43.0.0/16, --cluster-domain=corp.test]}
images: [~/.cache/quorate/images/busybox.tar]
manifests: [two-tiers.yaml]
settleTimeout: 3m
load:
- {name: service, http: "http://front/cgi-bin/get?db", contains: ok, rate: 1, timeout: 4s, from: node/node-1}
- {name: node-port, http: "http://front.default/cgi-bin/get?172.31.3.11:30080", contains: ok, rate: 1, timeout: 4s, from: node/node-1}
- {name: admin, http: "http://front.default.svc/cgi-bin/get?db:8081", contains: ok, rate: 1, timeout: 4s, from: node/node-1}
faults:
- parallel:
  - {partition: pod/app=db, from: pods/app=front, for: 25s}
  - sequence: [wait: 3s, kill: pod/app=db]
- {partition: pods/app=front, from: pods/app=db, ports: [8080], for: 9s}
- {partition: node/node-1, from: node/node-2, ports: [8081], for: 9s}
- parallel:
  - {delay: pods/app=front, to: pods/app=db, by: 100ms, for: 9s}
  - {delay: pods/app=db, by: 150ms, for: 9s}
- {failDns: pods/app=front, for: 9s}
- parallel:
  - {stress: pod/app=db, memory: 8Mi, for: 20s}
  - sequence: [wait: 2s, kill: pod/app=db]
- parallel:
  - {pause: pods/app=db, for: 20s}
  - sequence: [wait: 2s, kill: pod/app=db]

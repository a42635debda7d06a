name: outside-database
description: A database outside the cluster becomes slow, is cut off, and loses power, while the application's pods write to it.
topology:
  members: 1
  nodes: 1
  hosts:
  - name: db.example.com
    image: redis:7
    command: [redis-server, --protected-mode, "no", --dir, /data, --appendonly, "yes", --appendfsync, always]
    port: 6379
    volume: /data
images: [~/.cache/quorate/images/redis.tar]  # images/build ~/.cache/quorate/images redis
manifests: [app/redis-client.yaml]
load:
- name: orders
  exec: [redis-cli, -h, db.example.com, set, "order-{id}", "{id}"]
  contains: OK
  readBack: [redis-cli, -h, db.example.com, get, "order-{id}"]
  pods: app=shop
  rate: 3
  timeout: 2s
faults:
- {delay: host/db.example.com, by: 100ms, for: 3s}
- {partition: host/db.example.com, for: 3s}
- {kill: host/db.example.com, for: 3s}
expect:
- noAcknowledgedWriteLost
- recovery: {load: orders, within: 60s}

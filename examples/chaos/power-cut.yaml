name: power-cut
description: Redis loses power while a client writes. Change `always` to "no" in app/redis.yaml to see acknowledged writes get lost.
topology: {members: 1, nodes: 1}
images: [~/.cache/quorate/images/redis.tar]  # images/build ~/.cache/quorate/images redis
manifests: [app/redis.yaml]
settleTimeout: 2m
load:
- name: orders
  exec: [redis-cli, set, "order-{id}", "{id}"]
  contains: OK
  readBack: [redis-cli, get, "order-{id}"]
  pods: app=redis
  timeout: 10s
faults:
- wait: 3s
- {kill: node, for: 2s}
expect:
- noAcknowledgedWriteLost

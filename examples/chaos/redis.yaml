name: redis
description: Redis crashes while a client writes. Remove the last four arguments in app/redis.yaml to see acknowledged writes get lost.
topology: {members: 1, nodes: 1}
images: [~/.cache/quorate/images/redis.tar]  # images/build ~/.cache/quorate/images redis
manifests: [app/redis.yaml]
load:
- name: orders
  exec: [redis-cli, set, "order-{id}", "{id}"]
  contains: OK
  readBack: [redis-cli, get, "order-{id}"]
  pods: app=redis
  rate: 3
  timeout: 2s
faults:
- wait: 2s
- crash: pod/app=redis
expect:
- noAcknowledgedWriteLost
- recovery: {load: orders, within: 30s}

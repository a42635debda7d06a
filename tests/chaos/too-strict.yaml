name: too-strict
description: No election takes 1 ms, so this fails. <script>document.title = "injected"</script> & <b>markup</b> stay text.
topology: {members: 3, nodes: 0}
load:
- {name: writes, apiWrites: failover}
faults:
- {pause: leader, for: 10m}
- {kill: follower, for: 1s}
expect:
- noAcknowledgedWriteLost
- recovery: {load: writes, within: 1ms}

description: The faults of machines that no ready scenario has.
topology:
  members: 3
  nodes: 1
  roundTrips: [{between: [a, c], time: 10ms}]
load:
- {name: writes, apiWrites: failover}
faults:
- moveLeader: follower
- {stop: leader, for: 1s}
- parallel:
  - {delay: leader, by: 50ms, jitter: 10ms, for: 3s}
  - {loss: zone/a, to: zone/b, rate: 20%, for: 3s}
- {slowDisk: leader, by: 300ms, for: 3s}
- {fullDisk: leader, for: 3s}
- parallel:
  - {clockJump: leader, by: 1h, for: 3s}
  - {clockJump: node, by: -30s, for: 3s}
- {clockJump: follower, by: -30s, for: 2s}
- count: 3
  random:
  - {kill: member, for: 1s}
  - {partition: follower, from: leader, for: 2s}
  - {pause: zone/a, for: 2s}
- {stop: zone/a, for: 1s}
expect:
- noAcknowledgedWriteLost
- oneLeaderPerTerm

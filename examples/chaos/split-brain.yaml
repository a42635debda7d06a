name: split-brain
description: The leader is cut off while clients still write to it. The majority goes on, and nothing acknowledged is lost.
topology: {members: 3, nodes: 0, roundTrip: 2ms}
load:
- {name: writes, apiWrites: failover, timeout: 2s}
- {name: both-sides, apiWrites: each-member}
faults:
- {partition: leader, for: 7s}
- {cut: leader, for: 7s}  # one way: it still hears the others
expect:
- noAcknowledgedWriteLost
- oneLeaderPerTerm
- recovery: {load: writes, within: 6s}

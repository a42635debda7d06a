description: The partial faults that no ready scenario has. Writes resume while each still holds.
topology: {members: 3, nodes: 0}
load:
- {name: writes, apiWrites: failover}
faults:
- {stallLog: leader, for: 12s}
- {dropOutbound: leader, for: 12s}
- {dropLarge: leader, for: 12s}
- {exhaustFiles: leader, for: 12s}
- {blockRuntime: leader, for: 12s}
- {hangDisk: leader, for: 12s}
expect:
- noAcknowledgedWriteLost
- oneLeaderPerTerm
- recovery: {load: writes, within: 10s}

# A patch for the demo's Placement: eu gets a change first.
spec:
  rollout:
    onFailure: Rollback
    stages:
    - {name: canary, clusters: {names: [eu]}, deadline: 3s}

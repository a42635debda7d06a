topology:
  zones: [europe, america]
  hub: {members: 1, zones: [america]}
  clusters:
  - {name: eu, zones: [europe]}
  - {name: us, zones: [america]}
namespaces: [shop]
manifests: [../../examples/chaos/app/federated.yaml, traffic-web.yaml]

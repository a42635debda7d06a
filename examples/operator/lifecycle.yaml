manifests: [crd.yaml]
operator: {command: [./database-operator], quietPeriod: 300ms}
steps:
- apply: orders.yaml
- {expect: database/orders, has: {status: {replicas: 3}}}
- {patch: database/orders, with: {spec: {replicas: 2, access: Draining}}}
- {patch: database/orders, with: {spec: {replicas: 1, access: Private}}}
- {patch: database/orders, with: {spec: {replicas: 3}}}
- delete: database/orders
- apply: orders.yaml

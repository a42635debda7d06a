apiVersion: storagemigration.k8s.io/v1
kind: StorageVersionMigration
metadata: {name: minimal}
spec: {resource: {resource: secrets}}
---
apiVersion: storagemigration.k8s.io/v1
kind: StorageVersionMigration
metadata: {name: full}
spec: {resource: {group: apps, resource: deployments}}
status:
  resourceVersion: "7"
  conditions: [{type: Succeeded, status: "True", reason: Done, lastTransitionTime: "2020-01-01T00:00:00Z"}]
probes:
- spec: {resource: {resource: null}}
- status: {resourceVersion: "07", conditions: [{type: Failed, status: "True", reason: Done, lastTransitionTime: "2020-01-01T00:00:00Z"}]}

apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: placementdecisions.federation.quorate.io
spec:
  group: federation.quorate.io
  scope: Cluster
  names: {kind: PlacementDecision, plural: placementdecisions, singular: placementdecision, categories: [federation]}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Namespace, type: string, jsonPath: .spec.namespace}
    - {name: Placement, type: string, jsonPath: .spec.placement.name}
    - {name: Clusters, type: string, jsonPath: .status.assigned}
    - {name: Reason, type: string, jsonPath: .spec.reason}
    - {name: State, type: string, jsonPath: .status.state}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        description: The clusters that one placement chose for one namespace. Only the hub writes it.
        type: object
        required: [spec]
        properties:
          spec:
            type: object
            properties:
              placement:
                description: A Placement, or a ClusterPlacement if it has no namespace.
                type: object
                properties:
                  namespace: {type: string}
                  name: {type: string}
              namespace: {type: string, description: Empty for cluster-scoped objects.}
              since: {type: integer, format: int64, description: The first decision's time in milliseconds since 1970.}
              clusters:
                type: array
                items:
                  type: object
                  properties:
                    name: {type: string}
                    weight: {type: integer}
                    minReplicas: {type: integer}
                    maxReplicas: {type: integer}
              added:
                description: When each cluster that was added later was added, in seconds since 1970.
                type: object
                additionalProperties: {type: integer, format: int64}
              divided: {type: boolean}
              reason: {type: string, description: Why the clusters last changed.}
              displaced: {type: array, items: {type: string}, description: Clusters that wait for a failback.}
              former: {type: array, items: {type: string}, description: Earlier clusters that may still hold copies.}
              pinned:
                description: The clusters of each workload that stayed with its volumes.
                type: object
                additionalProperties:
                  type: array
                  items:
                    type: object
                    properties:
                      name: {type: string}
                      weight: {type: integer}
                      minReplicas: {type: integer}
                      maxReplicas: {type: integer}
              stateful: {type: array, items: {type: string}, description: The placed objects that use claims.}
              owners: {type: array, items: {type: string}, description: The placed objects that claims depend on.}
              retained:
                description: The clusters with the data of each stateful object that is no longer placed.
                type: object
                additionalProperties:
                  type: array
                  items:
                    type: object
                    properties:
                      name: {type: string}
                      weight: {type: integer}
                      minReplicas: {type: integer}
                      maxReplicas: {type: integer}
              identities:
                description: The ID of each cluster with data, by which a renamed cluster is recognised.
                type: object
                additionalProperties: {type: string}
              outdated:
                description: By claim, or by the workload that makes it, the clusters in which it is outdated.
                type: object
                additionalProperties: {type: array, items: {type: string}}
              overflow:
                description: The weights by cluster of each later group, which gets what the earlier ones cannot take.
                type: array
                items: {type: object, additionalProperties: {type: integer}}
              diverted:
                description: The Jobs, CronJobs and Pods that do not fit the cluster that their weights choose.
                type: object
                additionalProperties:
                  type: object
                  properties:
                    uid: {type: string}
                    to: {type: string}
                    from: {type: string, description: The cluster whose copy must be gone first.}
              orphan: {type: boolean, description: The copies stay when the placement is gone.}
              moving: {type: boolean, description: No cluster gives up replicas until the others are ready.}
              awaitsMoveClaims: {type: boolean, description: The pins were made without moveClaims.}
              ordinalBlocks:
                description: The thousand from which each cluster counts the ordinals of a new divided StatefulSet.
                type: object
                additionalProperties: {type: integer}
              limits:
                description: For each workload whose unschedulable replicas have moved, the most that a cluster gets.
                type: object
                additionalProperties: {type: object, additionalProperties: {type: integer}}
              rollout:
                description: How far the latest revision has come. Revisions are named by their numbers.
                type: object
                properties:
                  latest: {type: integer}
                  good: {type: integer, description: The last revision that passed all stages.}
                  phase: {type: string}
                  message: {type: string}
                  stage: {type: string, description: The last stage that has started.}
                  members: {type: array, items: {type: string}, description: The clusters by whose health it passes.}
                  attempt: {type: integer}
                  updated:
                    description: The revision of each cluster that does not run the good one.
                    type: object
                    additionalProperties: {type: integer}
                  newest:
                    description: The newest revision that each cluster was sent since the good one.
                    type: object
                    additionalProperties: {type: integer}
                  inherited: {type: array, items: {type: string}, description: Objects whose copies are older than their first revision.}
                  stateful: {type: array, items: {type: string}, description: Objects that were seen to have data.}
                  recreated:
                    description: For each such object that was recreated, the first revision that has it.
                    type: object
                    additionalProperties: {type: integer}
                  drained: {type: array, items: {type: string}, description: The clusters that the namespace left by a drain.}
                  hasFailedOver: {type: boolean}
                  history:
                    type: array
                    items:
                      type: object
                      properties:
                        number: {type: integer}
                        id: {type: string, description: The label federation.quorate.io/revision of its Secrets in kube-system.}
                        parts: {type: integer}
                        created: {type: integer, format: int64, description: In seconds since 1970.}
                        changes: {type: string}
                        phase: {type: string}
                  stages:
                    type: array
                    items:
                      type: object
                      properties:
                        name: {type: string}
                        state: {type: string}
                        clusters: {type: array, items: {type: string}}
              rebalance: {type: string, description: The last rebalance request that was served.}
              leaseSeconds: {type: integer, description: Set for at-most-one.}
              retired: {type: boolean, description: The placement is gone and some of its copies are left.}
          status:
            type: object
            properties:
              observedGeneration: {type: integer, format: int64}
              assigned: {type: string}
              state: {type: string, description: The worst state of any cluster.}
              ready: {type: boolean}
              notes:
                description: What keeps the placement from being met in full.
                type: array
                items:
                  type: object
                  properties:
                    reason: {type: string}
                    message: {type: string}
              clusters:
                description: One entry for each cluster, with the worst state of its copies.
                type: array
                items:
                  type: object
                  properties:
                    cluster: {type: string}
                    state: {type: string}
                    message: {type: string}
              copies:
                description: The copies that need attention, then those of workloads; at most 200.
                type: array
                items:
                  type: object
                  properties:
                    object: {type: string}
                    cluster: {type: string}
                    state: {type: string}
                    message: {type: string}
                    replicas: {type: integer}
                    readyReplicas: {type: integer}
                    replicasManager: {type: string, description: The field manager of spec.replicas if it is not the hub.}
              omitted: {type: integer, description: How many more entries copies would have.}

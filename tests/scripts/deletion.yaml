# Options of a deletion, grace periods, finalizers, collections, and a namespace that ends.
- {name: create a, do: "POST /api/v1/~/configmaps", body: {metadata: {name: a, labels: {name: a}}}}
- {name: create b, do: "POST /api/v1/~/configmaps", body: {metadata: {name: b, labels: {name: b}}}}
- {name: create c, do: "POST /api/v1/~/configmaps", body: {metadata: {name: c, labels: {name: c}}}}
- {name: create d, do: "POST /api/v1/~/configmaps", body: {metadata: {name: d, labels: {name: d}}}}
- {name: create e, do: "POST /api/v1/~/configmaps", body: {metadata: {name: e, labels: {name: e}}}}

- {name: two policies, do: &delete "DELETE /api/v1/~/configmaps/a", body: {orphanDependents: true, propagationPolicy: Orphan}}
- {name: a wrong dry run, do: *delete, body: {dryRun: [x]}}
- {name: another kind, do: *delete, body: {apiVersion: v1, kind: ListOptions}}
- {name: a wrong type, do: *delete, body: {gracePeriodSeconds: x}}
- {name: empty preconditions, do: *delete, body: {preconditions: {uid: ""}}}
- {name: unsafely what can be read, do: *delete, body: {ignoreStoreReadErrorWithClusterBreakingPotential: true}}
- {name: unsafely with options, do: *delete,
   body: {ignoreStoreReadErrorWithClusterBreakingPotential: true, gracePeriodSeconds: 1, propagationPolicy: Orphan, preconditions: {}}}
- {name: orphan, do: *delete, body: {orphanDependents: true}}
- {name: then in the foreground, do: *delete, body: {propagationPolicy: Foreground}}
- {name: then without a policy, do: *delete, body: {}}
- {name: then in the background, do: *delete, body: {propagationPolicy: Background}}
- {name: unsafely what is absent, do: *delete, body: {ignoreStoreReadErrorWithClusterBreakingPotential: true}}
- {name: a uid in the query, do: "DELETE /api/v1/~/configmaps/b?dryRun=All&uid=other"}
- {name: a revision in the query, do: "DELETE /api/v1/~/configmaps/b?dryRun=All&resourceVersion=1"}
- {name: a policy in the query, do: "DELETE /api/v1/~/configmaps/b?dryRun=All&propagationPolicy=Foreground"}
- {name: a malformed grace in the query, do: "DELETE /api/v1/~/configmaps/b?dryRun=All&gracePeriodSeconds=x"}
- {name: unsafely in the query, do: "DELETE /api/v1/~/configmaps/b?dryRun=All&ignoreStoreReadErrorWithClusterBreakingPotential=true"}
- {name: a collection unsafely, do: "DELETE /api/v1/~/configmaps", body: {ignoreStoreReadErrorWithClusterBreakingPotential: true}}
- {name: a collection with a precondition, do: "DELETE /api/v1/~/configmaps?labelSelector=name%3Db", body: {preconditions: {uid: other}}}
- {name: a collection by a bad selector, do: "DELETE /api/v1/~/configmaps?fieldSelector=a%3Db"}
- {name: a collection of nothing, do: "DELETE /api/v1/~/configmaps?labelSelector=none"}
- {name: a collection with a limit, do: "DELETE /api/v1/~/configmaps?limit=1"}
- {name: a collection in the foreground, do: "DELETE /api/v1/~/configmaps?labelSelector=name%3Dc&propagationPolicy=Foreground"}
- {name: a collection of all namespaces, do: "DELETE /api/v1/configmaps?dryRun=All"}
- {name: what is left, do: "GET /api/v1/~/configmaps"}
- {name: undo a deletion, do: "PATCH /api/v1/~/configmaps/c", type: merge,
   body: {metadata: {deletionTimestamp: null, deletionGracePeriodSeconds: null}}}
- {name: change the grace by patch, do: "PATCH /api/v1/~/configmaps/c", type: merge, body: {metadata: {deletionGracePeriodSeconds: 9}}}
- {name: remove the last finalizer in a dry run, do: "PATCH /api/v1/~/configmaps/c?dryRun=All", type: merge,
   body: {metadata: {finalizers: []}}}
- {name: remove the last finalizer, do: "PUT /api/v1/~/configmaps/c", body: {metadata: {name: c}, data: {a: a}}}
- {name: create a pod on a node, do: "POST /api/v1/~/pods",
   body: {metadata: {name: p}, spec: {nodeName: node, containers: [{name: c, image: i}]}}}
- {name: grace 600, do: "DELETE /api/v1/~/pods/p?gracePeriodSeconds=600"}
- {name: grace 900, do: "DELETE /api/v1/~/pods/p?gracePeriodSeconds=900"}
- {name: grace 300, do: "DELETE /api/v1/~/pods/p?gracePeriodSeconds=300"}
- {name: grace -1, do: "DELETE /api/v1/~/pods/p?gracePeriodSeconds=-1"}
- {name: grace 0, do: "DELETE /api/v1/~/pods/p?gracePeriodSeconds=0"}
- {name: watch the pod go, do: "GET /api/v1/~/pods?watch=1&resourceVersion=$CREATED&timeoutSeconds=3&until=deleted"}
- {name: delete the namespace, do: "DELETE /api/v1/~"}
- {name: delete it again, do: "DELETE /api/v1/~"}
- {name: update in it, do: "PATCH /api/v1/~/configmaps/d", type: merge, body: {data: {a: a}}}
- {name: delete in it, do: "DELETE /api/v1/~/configmaps/d"}
- {name: create by apply in it, do: "PATCH /api/v1/~/configmaps/z?fieldManager=a", type: apply,
   body: {apiVersion: v1, kind: ConfigMap, metadata: {name: z}}}
- {name: generate a name in it, do: "POST /api/v1/~/configmaps", body: {metadata: {generateName: generated-}}}
- {name: update in a namespace that is absent, do: "PUT /api/v1/namespaces/absent/configmaps/a", body: {metadata: {name: a}}}

# The rules of metadata that all kinds share, and the options of writes.

- {name: create with an owner twice, do: &create "POST /api/v1/~/configmaps?dryRun=All",
   body: &an-owner-twice {apiVersion: v1, kind: ConfigMap, metadata: {name: c, ownerReferences: [{apiVersion: v1, kind: Node, name: o, uid: "1", controller: true}, {apiVersion: v1, kind: Node, name: o, uid: "1", controller: true}]}}}
- {name: create with two controllers, do: *create,
   body: &two-controllers {apiVersion: v1, kind: ConfigMap, metadata: {name: c, ownerReferences: [{apiVersion: v1, kind: Node, name: o, uid: "1", controller: true}, {apiVersion: v1, kind: Node, name: o, uid: "2", controller: true}]}}}
- {name: create with two owners of one uid, do: *create,
   body: &two-owners-of-one-uid {apiVersion: v1, kind: ConfigMap, metadata: {name: c, ownerReferences: [{apiVersion: v1, kind: Node, name: o, uid: "1", controller: true}, {apiVersion: v1, kind: Node, name: p, uid: "1"}]}}}
- {name: create with an empty owner, do: *create,
   body: &an-empty-owner {apiVersion: v1, kind: ConfigMap, metadata: {name: c, ownerReferences: [{}]}}}
- {name: create with an event as owner, do: *create,
   body: &an-event-as-owner {apiVersion: v1, kind: ConfigMap, metadata: {name: c, ownerReferences: [{apiVersion: v1, kind: Event, name: o, uid: "1"}]}}}
- {name: create with a finalizer twice, do: *create,
   body: &a-finalizer-twice {apiVersion: v1, kind: ConfigMap, metadata: {name: c, finalizers: [x.io/a, x.io/a]}}}
- {name: create with opposed finalizers, do: *create,
   body: &opposed-finalizers {apiVersion: v1, kind: ConfigMap, metadata: {name: c, finalizers: [orphan, foregroundDeletion]}}}
- {name: create with bad keys, do: *create,
   body: &bad-keys {apiVersion: v1, kind: ConfigMap, metadata: {name: c, finalizers: [a b], labels: {a: b c}, annotations: {a/b/c: ""}}}}
- {name: create with a null label, do: *create,
   body: &a-null-label {apiVersion: v1, kind: ConfigMap, metadata: {name: c, labels: {a: null}}}}
- {name: create with a uid, do: *create, body: &a-uid {apiVersion: v1, kind: ConfigMap, metadata: {name: c, uid: other}}}
- {name: create with a revision, do: *create,
   body: &a-revision {apiVersion: v1, kind: ConfigMap, metadata: {name: c, resourceVersion: "1"}}}
- {name: create with revision zero, do: *create,
   body: &revision-zero {apiVersion: v1, kind: ConfigMap, metadata: {name: c, resourceVersion: "0"}}}
- {name: create with a malformed revision, do: *create,
   body: &a-malformed-revision {apiVersion: v1, kind: ConfigMap, metadata: {name: c, resourceVersion: abc}}}
- {name: create with a negative generation, do: *create,
   body: &a-negative-generation {apiVersion: v1, kind: ConfigMap, metadata: {name: c, generation: -1}}}
- {name: create with a creation time and a link, do: *create,
   body: &a-creation-time-and-a-link {apiVersion: v1, kind: ConfigMap, metadata: {name: c, creationTimestamp: "2001-01-01T00:00:00Z", selfLink: /a}}}
- {name: create with a deletion time, do: *create,
   body: &a-deletion-time {apiVersion: v1, kind: ConfigMap, metadata: {name: c, deletionTimestamp: "2001-01-01T00:00:00Z", deletionGracePeriodSeconds: 3}}}
- {name: create with another namespace, do: *create,
   body: &another-namespace {apiVersion: v1, kind: ConfigMap, metadata: {name: c, namespace: other}}}
- {name: create with a malformed prefix, do: *create,
   body: &a-malformed-prefix {apiVersion: v1, kind: ConfigMap, metadata: {name: c, generateName: a/b}}}
- {name: create with no managers, do: *create,
   body: &no-managers {apiVersion: v1, kind: ConfigMap, metadata: {name: c, managedFields: []}}}
- {name: create with an empty manager, do: *create,
   body: &an-empty-manager {apiVersion: v1, kind: ConfigMap, metadata: {name: c, managedFields: [{}]}}}
- {name: create with a given manager, do: *create,
   body: &a-given-manager {apiVersion: v1, kind: ConfigMap, metadata: {name: c, managedFields: [{manager: m, operation: Apply, apiVersion: v1, fieldsType: FieldsV1, fieldsV1: {"f:data": {"f:a": {}}}}]}}}
- {name: create with a manager of an unknown version, do: *create,
   body: &a-manager-of-an-unknown-version {apiVersion: v1, kind: ConfigMap, metadata: {name: c, managedFields: [{manager: m, operation: Update, apiVersion: v9, fieldsType: FieldsV1, fieldsV1: {"f:data": {}}}]}}}
- {name: store with a revision, do: "POST /api/v1/~/configmaps", body: *a-revision }
- {name: create, do: "POST /api/v1/~/configmaps", body: {metadata: {name: c}, data: {a: a}}}

- {name: update with an owner twice, do: &update "PUT /api/v1/~/configmaps/c?dryRun=All&fieldManager=other", body: *an-owner-twice }
- {name: update with two controllers, do: *update, body: *two-controllers }
- {name: update with two owners of one uid, do: *update, body: *two-owners-of-one-uid }
- {name: update with an empty owner, do: *update, body: *an-empty-owner }
- {name: update with an event as owner, do: *update, body: *an-event-as-owner }
- {name: update with a finalizer twice, do: *update, body: *a-finalizer-twice }
- {name: update with opposed finalizers, do: *update, body: *opposed-finalizers }
- {name: update with bad keys, do: *update, body: *bad-keys }
- {name: update with a null label, do: *update, body: *a-null-label }
- {name: update with a uid, do: *update, body: *a-uid }
- {name: update with a revision, do: *update, body: *a-revision }
- {name: update with revision zero, do: *update, body: *revision-zero }
- {name: update with a malformed revision, do: *update, body: *a-malformed-revision }
- {name: update with a negative generation, do: *update, body: *a-negative-generation }
- {name: update with a creation time and a link, do: *update, body: *a-creation-time-and-a-link }
- {name: update with a deletion time, do: *update, body: *a-deletion-time }
- {name: update with another namespace, do: *update, body: *another-namespace }
- {name: update with a malformed prefix, do: *update, body: *a-malformed-prefix }
- {name: update with no managers, do: *update, body: *no-managers }
- {name: update with an empty manager, do: *update, body: *an-empty-manager }
- {name: update with a given manager, do: *update, body: *a-given-manager }
- {name: update with a manager of an unknown version, do: *update, body: *a-manager-of-an-unknown-version}

- {name: patch with an owner twice, do: &patch "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldManager=other", type: merge,
   body: *an-owner-twice }
- {name: patch with two controllers, do: *patch, type: merge, body: *two-controllers }
- {name: patch with two owners of one uid, do: *patch, type: merge, body: *two-owners-of-one-uid }
- {name: patch with an empty owner, do: *patch, type: merge, body: *an-empty-owner }
- {name: patch with an event as owner, do: *patch, type: merge, body: *an-event-as-owner }
- {name: patch with a finalizer twice, do: *patch, type: merge, body: *a-finalizer-twice }
- {name: patch with opposed finalizers, do: *patch, type: merge, body: *opposed-finalizers }
- {name: patch with bad keys, do: *patch, type: merge, body: *bad-keys }
- {name: patch with a null label, do: *patch, type: merge, body: *a-null-label }
- {name: patch with a uid, do: *patch, type: merge, body: *a-uid }
- {name: patch with a revision, do: *patch, type: merge, body: *a-revision }
- {name: patch with revision zero, do: *patch, type: merge, body: *revision-zero }
- {name: patch with a malformed revision, do: *patch, type: merge, body: *a-malformed-revision }
- {name: patch with a negative generation, do: *patch, type: merge, body: *a-negative-generation }
- {name: patch with a creation time and a link, do: *patch, type: merge, body: *a-creation-time-and-a-link }
- {name: patch with a deletion time, do: *patch, type: merge, body: *a-deletion-time }
- {name: patch with another namespace, do: *patch, type: merge, body: *another-namespace }
- {name: patch with a malformed prefix, do: *patch, type: merge, body: *a-malformed-prefix }
- {name: patch with no managers, do: *patch, type: merge, body: *no-managers }
- {name: patch with an empty manager, do: *patch, type: merge, body: *an-empty-manager }
- {name: patch with a given manager, do: *patch, type: merge, body: *a-given-manager }
- {name: patch with a manager of an unknown version, do: *patch, type: merge, body: *a-manager-of-an-unknown-version}

- {name: apply with an owner twice, do: &apply "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldManager=other", type: apply,
   body: *an-owner-twice }
- {name: apply with two controllers, do: *apply, type: apply, body: *two-controllers }
- {name: apply with two owners of one uid, do: *apply, type: apply, body: *two-owners-of-one-uid }
- {name: apply with an empty owner, do: *apply, type: apply, body: *an-empty-owner }
- {name: apply with an event as owner, do: *apply, type: apply, body: *an-event-as-owner }
- {name: apply with a finalizer twice, do: *apply, type: apply, body: *a-finalizer-twice }
- {name: apply with opposed finalizers, do: *apply, type: apply, body: *opposed-finalizers }
- {name: apply with bad keys, do: *apply, type: apply, body: *bad-keys }
- {name: apply with a null label, do: *apply, type: apply, body: *a-null-label }
- {name: apply with a uid, do: *apply, type: apply, body: *a-uid }
- {name: apply with a revision, do: *apply, type: apply, body: *a-revision }
- {name: apply with revision zero, do: *apply, type: apply, body: *revision-zero }
- {name: apply with a malformed revision, do: *apply, type: apply, body: *a-malformed-revision }
- {name: apply with a negative generation, do: *apply, type: apply, body: *a-negative-generation }
- {name: apply with a creation time and a link, do: *apply, type: apply, body: *a-creation-time-and-a-link }
- {name: apply with a deletion time, do: *apply, type: apply, body: *a-deletion-time }
- {name: apply with another namespace, do: *apply, type: apply, body: *another-namespace }
- {name: apply with a malformed prefix, do: *apply, type: apply, body: *a-malformed-prefix }
- {name: apply with no managers, do: *apply, type: apply, body: *no-managers }
- {name: apply with an empty manager, do: *apply, type: apply, body: *an-empty-manager }
- {name: apply with a given manager, do: *apply, type: apply, body: *a-given-manager }
- {name: apply with a manager of an unknown version, do: *apply, type: apply, body: *a-manager-of-an-unknown-version}

- {name: apply a revision to nothing, do: "PATCH /api/v1/~/configmaps/d?fieldManager=a", type: apply,
   body: {apiVersion: v1, kind: ConfigMap, metadata: {name: d, resourceVersion: "1"}}}
- {name: a long prefix, do: "POST /api/v1/~/configmaps",
   body: {metadata: {generateName: generated-aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa}}}
- {name: patch the name, do: *patch, type: merge, body: {metadata: {name: other}}}
- {name: patch the name through the status, do: "PATCH /api/v1/~/status?dryRun=All", type: merge, body: {metadata: {name: other}}}
- {name: patch the uid through the status, do: "PATCH /api/v1/~/status?dryRun=All", type: merge, body: {metadata: {uid: other}}}
- {name: create with all options wrong, do: "POST /api/v1/~/configmaps?dryRun=x&fieldManager=%01&fieldValidation=x", body: {}}
- {name: patch with all options wrong, do: "PATCH /api/v1/~/configmaps/c?dryRun=x&fieldManager=%01&fieldValidation=x&force=false", type: merge,
   body: {}}
- {name: an empty dry run, do: "PUT /api/v1/~/configmaps/c?dryRun=", body: {}}
- {name: no user agent, do: "POST /api/v1/~/configmaps", headers: {user-agent: ""}, body: {metadata: {name: e}, data: {a: a}}}
- {name: long warnings, do: *create,
   body: {metadata: {name: w}, wwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwww: 1}}
- {name: create by update with a uid, do: "PUT /apis/coordination.k8s.io/v1/~/leases/l", body: {metadata: {name: l, uid: other}}}
- {name: create by update with a revision, do: "PUT /apis/coordination.k8s.io/v1/~/leases/l",
   body: {metadata: {name: l, resourceVersion: "1"}}}

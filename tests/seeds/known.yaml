- what: Table columns have other descriptions.
  why: They are prose, and ours are in our own words. Names, types, formats and priorities are the same.
  where:
    - {at: '/columnDefinitions/\d+/description$'}

- what: When the JSON patch of an admission policy does not fit the object, the reason may be worded differently.
  why: Upstream's patch library has several wordings for a path that is missing; Quorate has one of them.
  where:
    - {case: '^scripts/policies', at: '^cause', theirs: 'JSON Patch: error in remove', ours: 'JSON Patch: remove operation does not apply'}

- what: In an error about JSON, a byte that is not UTF-8 is written `\u009e`, not `\x9e`.
  why: That is the spelling of Go 1.26, with which Kubernetes 1.37 is released. The kube-apiserver of this comparison is built with Go 1.27.
  where:
    - {case: 'with a bad token$', at: '^/body/message$', except: '\\(x|u00)9e'}

- what: A cause is listed once.
  why: kube-apiserver validates some fields up to four times, metadata above all, and repeats the cause. Its message names each once, as ours does.
  where:
    - {at: '^cause repeated$', ours: '^\(nothing\)$'}

- what: Messages do not name Go source lines, Go values or etcd keys.
  why: These are internals of kube-apiserver. Code and reason are the same, and so is the rest of the message.
  where:
    - {at: '^/body/message$', except: ' in scheme "[^"]*"|StorageError: invalid object, Code: 4, .*AdditionalErrorMsg: '}
    - {at: '^/body/message$', theirs: '^requested &user.DefaultInfo|^no kind "ListOptions"'}
    - {case: '^scripts/patches: remove the kind', at: '^warning$'}

- what: Keys are in alphabetical order, also where a refusal quotes the patched object.
  why: Objects are stored and sent as canonical JSON; kube-apiserver writes fields in the order of its Go types.
  where:
    - {at: '^cause$', except: '^patch: Invalid value: "\{.*\}": '}

- what: An empty list or map is the same as none. Sending one gives it no field manager, and `null` may stand for `[]` in an error or an empty Table.
  why: kube-apiserver distinguishes the two only until the object is stored. What is stored and read back is the same.
  where:
    - {case: '\[\]', at: '/managedFields(/[^/]*(/fieldsV1/.*)?)?$', ours: '^\(nothing\)$'}
    - {at: '^cause$', except: 'null|\[\]', case: '\[\]'}
    - {at: '^cause$', except: 'Invalid value: (null|\{\})', case: 'labels = \{\}'}
    - {at: '^cause$', except: 'Unsupported value: (null|\{\})', case: 'capacity = \{\}'}
    - {at: '^cause$', except: '^spec\.(request|stubPKCS10Request): Invalid value: (null|"")|"StubPKCS10Request":(null|"")'}
    - {at: '^/body/rows$', theirs: '^null$', ours: '^\[\]$'}

- what: An empty `status.resourceClaimStatuses` does not clear a pod's list.
  why: Both servers keep the list when a writer leaves it out, and here an empty list is the same as none.
  where:
    - {case: '^core/pods .*resourceClaimStatuses = \[\]', at: '^/body/status/resourceClaimStatuses$'}

- what: A ServiceAccount with a nameless entry in `secrets` has its managers recorded.
  why: kube-apiserver's field manager fails on a list item without its key, and the write goes on without it.
  where:
    - {case: '^core/serviceaccounts .* secrets( = \[\{\}\]|\.0\.name )', at: '/managedFields'}

- what: A Node that is created without `podCIDR` has one at once.
  why: Ranges are given out in the transaction that creates the Node, so that no two nodes share one. Upstream's controller manager adds it a moment later.
  where:
    - {case: '^core/nodes ', at: '^/body/spec/podCIDRs?$', theirs: '^\(nothing\)$'}

- what: A dry run does not echo a selfLink, nor a resourceVersion that was sent with a create.
  why: It shows what would be stored. kube-apiserver clears or refuses these two only when it writes to etcd.
  where:
    - {case: '^scripts/metadata: create with .*revision', at: '^(/body/metadata/resourceVersion|/revisionMoved)$'}
    - {case: '^scripts/metadata: ', at: '^/body/metadata/selfLink$'}

- what: The empty object in a bookmark lacks some zeros, such as `spec.replicas`.
  why: They come from kube-apiserver's conversion of its internal types. Only the metadata of a bookmark mean anything.
  where:
    - {case: '^scripts/reads: bookmark of', at: '^/body/object/spec/replicas$'}

- what: A write that changes nothing in a scale, or in a new claim or a new Job without labels, makes no new revision.
  why: By the first, kube-apiserver lists the manager of the replicas twice and later forgets one entry. By the second, it stores the phase or the labels that it defaulted on each read until then.
  where:
    - {case: '^(batch/jobs|core/persistentvolumeclaims) minimal: (status: update nothing|watch all of it)', at: '^(/revisionMoved|events)$'}

- what: An indexed Job with a success policy and without completions is refused as invalid.
  why: kube-apiserver fails on it and closes the connection.
  where:
    - {case: '^batch/jobs ', theirs: '^0 no answer', ours: 'spec.completions: Required value'}

- what: The metadata of a DaemonSet in a Table has the annotation of its template's generation, as the object does.
  why: kube-apiserver takes that metadata from its internal type, where the annotation is a field.
  where:
    - {case: '^apps/daemonsets ', at: '/metadata/annotations$', theirs: '^\(nothing\)$', ours: '^\{"deprecated.daemonset.template.generation":"\d+"\}$'}

- what: A CustomResourceDefinition gets its names and is established in one write, and goes in one where it has no objects.
  why: No member has to be waited for (docs/decisions/0017). Watchers miss the reasons `Installing` and `InstanceDeletionInProgress`.
  where:
    - {case: '^apiextensions/\S+ \S+: watch all of it'}
    - {case: '^apiextensions/\S+ \S+: (delete|remove the finalizers|.* after the deletion)', theirs: '^200', ours: '^404 '}
    - {case: '^apiextensions/', at: '"Terminating"./f:lastTransitionTime$'}

- what: A custom object is stored with the defaults of the stored version, and with `2` for `2.0`.
  why: So it can be sent as it is stored. kube-apiserver adds those defaults at each read, and stores them at the next update.
  where:
    - {case: '^custom/widgets old: (update nothing|watch all of it)', at: '^/revisionMoved$|^events$'}
    - {case: '^custom/.*"replicas":2\.0', theirs: 'accessor error'}

- what: A forced apply to the scale of a custom object works, and a patch that empties `apiVersion` is invalid.
  why: kube-apiserver answers both with an internal error.
  where:
    - {case: '^custom/.*: (scale: apply by force|update apiVersion = "")', theirs: '^500 '}

- what: Every StorageClass that is annotated as the default is shown as `(default)`.
  why: A row is made from its object alone. kube-apiserver marks only the newest such class, and only in lists.
  where:
    - {case: '^storage/storageclasses', at: '/cells/0$', except: ' \(default\)'}

- what: A field of a disabled feature does not raise the generation of a ResourceSlice.
  why: It is dropped, so nothing changes. For this kind kube-apiserver compares the specs before it drops the field.
  where:
    - {case: '^resource/resourceslices .*(partitionTypeAttribute|skipNodeOperations|nodeAllocatableResources|compatibilityGroups|\.(bools|ints|strings|versions) )', at: '^/body/metadata/generation$'}

# Admission policies at work. Each is about the objects that carry its name as a label.
- {name: a parameter, do: "POST /api/v1/~/configmaps", body: {metadata: {name: limit, labels: {is: limit, policy: deletion}}, data: {most: "1"}}}
- {name: policy faulty, do: &validating "POST /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies",
   body: {metadata: {name: faulty, labels: &own {script: policies}}, spec: {matchConstraints: &maps {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [configmaps]}]},
     matchConditions: [{name: a, expression: variables.a}], variables: [{name: a, expression: variables.b}, {name: b, expression: params}],
     auditAnnotations: [{key: a, valueExpression: "1"}], validations: [{expression: "object.x"},
       {expression: "[1].includes(1)"},
       {expression: "int('x') == 1"},
       {expression: "request.x", messageExpression: "authorizer.path('/').check('get').reason()"}]}}}
- {name: policy faulty-patches, do: &mutating "POST /apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicies",
   body: {metadata: {name: faulty-patches, labels: *own}, spec: {matchConstraints: *maps,
     reinvocationPolicy: Never, mutations: [{patchType: JSONPatch, jsonPatch: {expression: "[1]"}},
       {patchType: ApplyConfiguration, applyConfiguration: {expression: "Object.spec{}"}},
       {patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 1, x: 2}]"}}]}}}
- {name: policy reason, do: *validating,
   body: {metadata: {name: reason, labels: *own}, spec: {matchConstraints: *maps,
     validations: [{expression: "true"},
       {expression: "false", reason: Forbidden, message: " no "},
       {expression: "false"}]}}}
- {name: bind reason, do: &bind-validating "POST /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings",
   body: {metadata: {name: reason, labels: *own}, spec: {policyName: reason, matchResources: {objectSelector: {matchLabels: {policy: reason}}},
     validationActions: [Deny]}}}
- {name: policy messages, do: *validating,
   body: {metadata: {name: messages, labels: *own}, spec: {matchConstraints: *maps,
     variables: [{name: n1, expression: object.metadata.name}, {name: bad, expression: object.x}], validations: [{expression: "variables.bad == 1"},
       {expression: "1 == 2", messageExpression: "variables.n1 + ' in ' + namespaceObject.metadata.name + request.operation"},
       {expression: "1 == 3", messageExpression: "string(object.x)"},
       {expression: "oldObject != null", messageExpression: "' '", message: fixed},
       {expression: "!authorizer.requestResource.check('get').allowed()"},
       {expression: "authorizer.serviceAccount('a', 'b').group('').resource('pods').check('get').allowed()"}]}}}
- {name: bind messages, do: *bind-validating,
   body: {metadata: {name: messages, labels: *own}, spec: {policyName: messages, matchResources: {objectSelector: {matchLabels: {policy: messages}}},
     validationActions: [Warn]}}}
- {name: policy ignored, do: *validating,
   body: {metadata: {name: ignored, labels: *own}, spec: {matchConstraints: *maps,
     failurePolicy: Ignore, validations: [{expression: "object.x == 1"}]}}}
- {name: bind ignored, do: *bind-validating,
   body: {metadata: {name: ignored, labels: *own}, spec: {policyName: ignored, matchResources: {objectSelector: {matchLabels: {policy: ignored}}},
     validationActions: [Deny]}}}
- {name: policy unmet, do: *validating,
   body: {metadata: {name: unmet, labels: *own}, spec: {matchConstraints: *maps,
     matchConditions: [{name: a, expression: object.x == 1}, {name: b, expression: "false"}], validations: [{expression: "false"}]}}}
- {name: bind unmet, do: *bind-validating,
   body: {metadata: {name: unmet, labels: *own}, spec: {policyName: unmet, matchResources: {objectSelector: {matchLabels: {policy: unmet}}},
     validationActions: [Deny]}}}
- {name: policy undecided, do: *validating,
   body: {metadata: {name: undecided, labels: *own}, spec: {matchConstraints: *maps,
     matchConditions: [{name: a, expression: object.x == 1}], validations: [{expression: "true"}]}}}
- {name: bind undecided, do: *bind-validating,
   body: {metadata: {name: undecided, labels: *own}, spec: {policyName: undecided, matchResources: {objectSelector: {matchLabels: {policy: undecided}}},
     validationActions: [Deny]}}}
- {name: policy annotation, do: *validating,
   body: {metadata: {name: annotation, labels: *own}, spec: {matchConstraints: *maps,
     auditAnnotations: [{key: a, valueExpression: string(object.x)}]}}}
- {name: bind annotation, do: *bind-validating,
   body: {metadata: {name: annotation, labels: *own}, spec: {policyName: annotation, matchResources: {objectSelector: {matchLabels: {policy: annotation}}},
     validationActions: [Warn]}}}
- {name: policy costly, do: *validating,
   body: {metadata: {name: costly, labels: *own}, spec: {matchConstraints: *maps,
     validations: [{expression: "lists.range(999).distinct() == []"}]}}}
- {name: bind costly, do: *bind-validating,
   body: {metadata: {name: costly, labels: *own}, spec: {policyName: costly, matchResources: {objectSelector: {matchLabels: {policy: costly}}},
     validationActions: [Deny]}}}
- {name: policy budget, do: *validating,
   body: {metadata: {name: budget, labels: *own}, spec: {matchConstraints: *maps,
     validations: [&dear {expression: "sets.contains(lists.range(990).map(x, 0), lists.range(980).map(x, 0))"}, *dear, *dear, *dear, *dear, *dear, *dear, *dear, *dear, *dear, *dear]}}}
- {name: bind budget, do: *bind-validating,
   body: {metadata: {name: budget, labels: *own}, spec: {policyName: budget, matchResources: {objectSelector: {matchLabels: {policy: budget}}},
     validationActions: [Deny]}}}
- {name: policy selected, do: *validating,
   body: {metadata: {name: selected, labels: *own}, spec: {matchConstraints: *maps,
     paramKind: {apiVersion: v1, kind: ConfigMap}, validations: [{expression: "false", messageExpression: "params.kind + ' ' + params.data.most"}]}}}
- {name: bind selected, do: *bind-validating,
   body: {metadata: {name: selected, labels: *own}, spec: {policyName: selected, matchResources: {objectSelector: {matchLabels: {policy: selected}}},
     validationActions: [Deny], paramRef: {selector: {matchLabels: {is: limit}}, parameterNotFoundAction: Deny}}}}
- {name: policy missing, do: *validating,
   body: {metadata: {name: missing, labels: *own}, spec: {matchConstraints: *maps,
     paramKind: {apiVersion: v1, kind: ConfigMap}, validations: [{expression: "true"}]}}}
- {name: bind missing, do: *bind-validating,
   body: {metadata: {name: missing, labels: *own}, spec: {policyName: missing, matchResources: {objectSelector: {matchLabels: {policy: missing}}},
     validationActions: [Deny], paramRef: {name: x, parameterNotFoundAction: Deny}}}}
- {name: policy dispensable, do: *validating,
   body: {metadata: {name: dispensable, labels: *own}, spec: {matchConstraints: *maps,
     paramKind: {apiVersion: v1, kind: ConfigMap}, validations: [{expression: "false"}]}}}
- {name: bind dispensable, do: *bind-validating,
   body: {metadata: {name: dispensable, labels: *own}, spec: {policyName: dispensable, matchResources: {objectSelector: {matchLabels: {policy: dispensable}}},
     validationActions: [Deny], paramRef: {name: x, parameterNotFoundAction: Allow}}}}
- {name: policy unreferenced, do: *validating,
   body: {metadata: {name: unreferenced, labels: *own}, spec: {matchConstraints: *maps,
     paramKind: {apiVersion: v1, kind: ConfigMap}, validations: [{expression: "params != null"}]}}}
- {name: bind unreferenced, do: *bind-validating,
   body: {metadata: {name: unreferenced, labels: *own}, spec: {policyName: unreferenced, matchResources: {objectSelector: {matchLabels: {policy: unreferenced}}},
     validationActions: [Deny]}}}
- {name: policy equivalent, do: *validating,
   body: {metadata: {name: equivalent, labels: *own}, spec: {matchConstraints: &scalers {resourceRules: [{apiGroups: ["autoscaling"], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [horizontalpodautoscalers]}]},
     validations: [{expression: "false", messageExpression: "object.apiVersion + ' ' + request.requestKind.version"}]}}}
- {name: bind equivalent, do: *bind-validating,
   body: {metadata: {name: equivalent, labels: *own}, spec: {policyName: equivalent, matchResources: {objectSelector: {matchLabels: {policy: equivalent}}},
     validationActions: [Deny]}}}
- {name: policy deletion, do: *validating,
   body: {metadata: {name: deletion, labels: *own}, spec: {matchConstraints: &gone {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [configmaps]}]},
     validations: [{expression: "object != null || oldObject.data.most != '1'"}]}}}
- {name: bind deletion, do: *bind-validating,
   body: {metadata: {name: deletion, labels: *own}, spec: {policyName: deletion, matchResources: {objectSelector: {matchLabels: {policy: deletion}}},
     validationActions: [Deny]}}}
- {name: policy last, do: *validating,
   body: {metadata: {name: last, labels: *own}, spec: {matchConstraints: *maps,
     validations: [{expression: "false"}]}}}
- {name: bind last, do: *bind-validating,
   body: {metadata: {name: last, labels: *own}, spec: {policyName: last, matchResources: {objectSelector: {matchLabels: {policy: last}}},
     validationActions: [Deny]}}}
- {name: policy sidecar, do: *mutating,
   body: {metadata: {name: sidecar, labels: *own}, spec: {matchConstraints: &deployments {resourceRules: [{apiGroups: ["apps"], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [deployments, deployments/scale]}]},
     reinvocationPolicy: Never, mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{spec: Object.spec{replicas: 3, template: Object.spec.template{spec: Object.spec.template.spec{containers: [Object.spec.template.spec.containers{name: 's', image: 'i'}]}}}}"}},
       {patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'add', path: '/metadata/labels/' + jsonpatch.escapeKey('a.io/b'), value: object.spec.template.spec.containers[1].imagePullPolicy}]"}}]}}}
- {name: bind sidecar, do: &bind-mutating "POST /apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicybindings",
   body: {metadata: {name: sidecar, labels: *own}, spec: {policyName: sidecar, matchResources: {objectSelector: {matchLabels: {policy: sidecar}}}}}}
- {name: policy atomic, do: *mutating,
   body: {metadata: {name: atomic, labels: *own}, spec: {matchConstraints: *deployments,
     reinvocationPolicy: Never, mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{spec: Object.spec{selector: Object.spec.selector{}}}"}}]}}}
- {name: bind atomic, do: *bind-mutating,
   body: {metadata: {name: atomic, labels: *own}, spec: {policyName: atomic, matchResources: {objectSelector: {matchLabels: {policy: atomic}}}}}}
- {name: policy again, do: *mutating,
   body: {metadata: {name: again, labels: *own}, spec: {matchConstraints: *maps,
     reinvocationPolicy: IfNeeded, paramKind: {apiVersion: v1, kind: ConfigMap}, mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{data: {'a': object.?data.a.orValue('') + params.data.most}}"}}]}}}
- {name: bind again, do: *bind-mutating,
   body: {metadata: {name: again, labels: *own}, spec: {policyName: again, matchResources: {objectSelector: {matchLabels: {policy: again}}},
     paramRef: {name: limit, parameterNotFoundAction: Deny}}}}
- {name: policy tested, do: *mutating,
   body: {metadata: {name: tested, labels: *own}, spec: {matchConstraints: *maps,
     reinvocationPolicy: Never, mutations: [{patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'test', path: '/metadata/name', value: 'x'}, JSONPatch{op: 'add', path: '/immutable', value: true}]"}}]}}}
- {name: bind tested, do: *bind-mutating,
   body: {metadata: {name: tested, labels: *own}, spec: {policyName: tested, matchResources: {objectSelector: {matchLabels: {policy: tested}}}}}}
- {name: policy unfit, do: *mutating,
   body: {metadata: {name: unfit, labels: *own}, spec: {matchConstraints: *maps,
     reinvocationPolicy: Never, mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{x: 1}"}},
       {patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{metadata: Object.x{}}"}},
       {patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{data: object.x}"}},
       {patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'remove', path: '/x'}]"}}]}}}
- {name: bind unfit, do: *bind-mutating,
   body: {metadata: {name: unfit, labels: *own}, spec: {policyName: unfit, matchResources: {objectSelector: {matchLabels: {policy: unfit}}}}}}
- {name: policy unknown-field, do: *mutating,
   body: {metadata: {name: unknown-field, labels: *own}, spec: {matchConstraints: *maps,
     reinvocationPolicy: Never, mutations: [{patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'add', path: '/x', value: 1}]"}}]}}}
- {name: bind unknown-field, do: *bind-mutating,
   body: {metadata: {name: unknown-field, labels: *own}, spec: {policyName: unknown-field, matchResources: {objectSelector: {matchLabels: {policy: unknown-field}}}}}}
- {name: policy passed-over, do: *mutating,
   body: {metadata: {name: passed-over, labels: *own}, spec: {matchConstraints: *maps,
     reinvocationPolicy: Never, failurePolicy: Ignore, mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{x: 1}"}},
       {patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{immutable: true}"}}]}}}
- {name: bind passed-over, do: *bind-mutating,
   body: {metadata: {name: passed-over, labels: *own}, spec: {policyName: passed-over, matchResources: {objectSelector: {matchLabels: {policy: passed-over}}}}}}
- {name: policy unconfigured, do: *mutating,
   body: {metadata: {name: unconfigured, labels: *own}, spec: {matchConstraints: *maps,
     reinvocationPolicy: Never, paramKind: {apiVersion: v1, kind: ConfigMap}, mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{}"}}]}}}
- {name: bind unconfigured, do: *bind-mutating,
   body: {metadata: {name: unconfigured, labels: *own}, spec: {policyName: unconfigured, matchResources: {objectSelector: {matchLabels: {policy: unconfigured}}},
     paramRef: {name: x, parameterNotFoundAction: Deny}}}}
- {name: policy final, do: *mutating,
   body: {metadata: {name: final, labels: *own}, spec: {matchConstraints: *maps,
     reinvocationPolicy: Never, mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{x: 1}"}}]}}}
- {name: bind final, do: *bind-mutating,
   body: {metadata: {name: final, labels: *own}, spec: {policyName: final, matchResources: {objectSelector: {matchLabels: {policy: final}}}}}}

- {name: last is in force, do: "POST /api/v1/~/configmaps?dryRun=All&until=refused", body: {metadata: {name: a, labels: {policy: last}}}}
- {name: final is in force, do: "POST /api/v1/~/configmaps?dryRun=All&until=refused", body: {metadata: {name: a, labels: {policy: final}}}}
- {name: reason, do: "POST /api/v1/~/configmaps", body: {metadata: {name: reason, labels: {policy: reason}}}}
- {name: messages, do: "POST /api/v1/~/configmaps", body: {metadata: {name: messages, labels: {policy: messages}}}}
- {name: ignored, do: "POST /api/v1/~/configmaps", body: {metadata: {name: ignored, labels: {policy: ignored}}}}
- {name: unmet, do: "POST /api/v1/~/configmaps", body: {metadata: {name: unmet, labels: {policy: unmet}}}}
- {name: undecided, do: "POST /api/v1/~/configmaps", body: {metadata: {name: undecided, labels: {policy: undecided}}}}
- {name: annotation, do: "POST /api/v1/~/configmaps", body: {metadata: {name: annotation, labels: {policy: annotation}}}}
- {name: costly, do: "POST /api/v1/~/configmaps", body: {metadata: {name: costly, labels: {policy: costly}}}}
- {name: budget, do: "POST /api/v1/~/configmaps", body: {metadata: {name: budget, labels: {policy: budget}}}}
- {name: selected, do: "POST /api/v1/~/configmaps", body: {metadata: {name: selected, labels: {policy: selected}}}}
- {name: missing, do: "POST /api/v1/~/configmaps", body: {metadata: {name: missing, labels: {policy: missing}}}}
- {name: dispensable, do: "POST /api/v1/~/configmaps", body: {metadata: {name: dispensable, labels: {policy: dispensable}}}}
- {name: unreferenced, do: "POST /api/v1/~/configmaps", body: {metadata: {name: unreferenced, labels: {policy: unreferenced}}}}
- {name: equivalent, do: "POST /apis/autoscaling/v2/~/horizontalpodautoscalers", body: {metadata: {name: equivalent, labels: {policy: equivalent}},
   spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: a}}}}
- {name: sidecar, do: "POST /apis/apps/v1/~/deployments", body: {metadata: {name: sidecar, labels: {policy: sidecar}},
   spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}}}}
- {name: atomic, do: "POST /apis/apps/v1/~/deployments", body: {metadata: {name: atomic, labels: {policy: atomic}},
   spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}}}}
- {name: again, do: "POST /api/v1/~/configmaps", body: {metadata: {name: again, labels: {policy: again}}}}
- {name: tested, do: "POST /api/v1/~/configmaps", body: {metadata: {name: tested, labels: {policy: tested}}}}
- {name: unfit, do: "POST /api/v1/~/configmaps", body: {metadata: {name: unfit, labels: {policy: unfit}}}}
- {name: unknown-field, do: "POST /api/v1/~/configmaps", body: {metadata: {name: unknown-field, labels: {policy: unknown-field}}}}
- {name: passed-over, do: "POST /api/v1/~/configmaps", body: {metadata: {name: passed-over, labels: {policy: passed-over}}}}
- {name: unconfigured, do: "POST /api/v1/~/configmaps", body: {metadata: {name: unconfigured, labels: {policy: unconfigured}}}}
- {name: deletion, do: "DELETE /api/v1/~/configmaps/limit"}
- {name: an update, do: "PATCH /api/v1/~/configmaps/again", type: merge, body: {data: {a: x}}}

- {name: device selectors, do: "POST /apis/resource.k8s.io/v1/deviceclasses?dryRun=All", body: {metadata: {name: a}, spec: {selectors: [
   {cel: {expression: "device.attributes['a'].b"}},
   {cel: {expression: "device.driver"}},
   {cel: {expression: "device.x"}},
   {cel: {expression: "cel.bind(a, device.attributes['a'], a.b.matches('x')) && device.capacity['a'].b.isLessThan(quantity('1'))"}},
   {cel: {expression: "device.attributes.all(a, device.attributes.all(b, device.attributes.all(c, device.attributes.all(d, true))))"}}]}}}

- {name: delete validating policybindings, do: "DELETE /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings?labelSelector=script%3Dpolicies"}
- {name: delete validating policies, do: "DELETE /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies?labelSelector=script%3Dpolicies"}
- {name: delete mutating policybindings, do: "DELETE /apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicybindings?labelSelector=script%3Dpolicies"}
- {name: delete mutating policies, do: "DELETE /apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicies?labelSelector=script%3Dpolicies"}

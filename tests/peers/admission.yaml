# The steps of tests/peers/admission. `mutating` and `validating` replace the webhooks of that phase, which match ConfigMaps unless
# their `rule` says otherwise. `answers` has, by webhook, fields of its response; or `raw`, `http`, `review`, `hang`.
policy:
  apiVersion: audit.k8s.io/v1
  kind: Policy
  rules:
  - {level: None, users: ["system:apiserver"]}
  - {level: Metadata, resources: [{resources: [secrets]}], omitStages: [RequestReceived]}
  - {level: Request, resources: [{resources: [serviceaccounts/token]}]}
  - {level: RequestResponse, resources: [{group: apps}], omitManagedFields: true}
  - {level: RequestResponse}
usual: {do: "POST /api/v1/~/configmaps?dryRun=All", body: {metadata: {name: usual}, data: {a: b}}}
steps:
- name: namespace
  mutating: {m: {rule: {resources: ["*/*"]}}}
  validating: {v: {rule: {resources: ["*/*"]}, admissionReviewVersions: [v1beta1]}}
  do: POST /api/v1/namespaces
  body: {metadata: {name: a, labels: {team: x}}}
- {name: generated name, do: "POST /api/v1/~/configmaps?fieldManager=me&fieldValidation=Strict", body: {metadata: {generateName: made-}}}
- {name: create, do: POST /api/v1/~/configmaps, body: {metadata: {name: c}}}
- {name: update, do: PUT /api/v1/~/configmaps/c, body: {metadata: {name: c}, data: {a: b}}}
- {name: patch, do: PATCH /api/v1/~/configmaps/c, type: merge, body: {data: {a: c}}}
- {name: refused patch, do: PATCH /api/v1/~/configmaps/c, type: merge, body: {data: {a: d}}, answers: {v: {allowed: false}}}
- {name: renamed, do: PATCH /api/v1/~/configmaps/c, type: merge, body: {}, answers: {m: {patch: [{op: add, path: /metadata/name, value: d}]}}}
- {name: get, do: GET /api/v1/~/configmaps/c, headers: {X-Forwarded-For: "10.0.0.1, x, 10.0.0.2", X-Real-Ip: 10.0.0.3}}
- {name: list, do: GET /api/v1/~/configmaps}
- {name: list in protobuf, do: GET /api/v1/~/configmaps, headers: {Accept: application/vnd.kubernetes.protobuf}}
- {name: watch, do: "GET /api/v1/~/limitranges?watch=1&timeoutSeconds=1"}
- {name: mutated delete, do: DELETE /api/v1/~/configmaps/c, answers: {m: {patch: [{op: add, path: /a, value: b}]}}}
- {name: delete, do: DELETE /api/v1/~/configmaps/c, body: {kind: DeleteOptions, apiVersion: v1, propagationPolicy: Background}}
- {name: delete collection, do: DELETE /api/v1/~/configmaps}
- {name: apply, do: "PATCH /api/v1/~/configmaps/c?fieldManager=me", type: apply, body: {apiVersion: v1, kind: ConfigMap, metadata: {name: c}, data: {a: b}}}
- {name: secret, do: POST /api/v1/~/secrets, body: {metadata: {name: s}, stringData: {a: b}}, answers: {m: {patch: [{op: add, path: /data/c, value: ZA==}]}}}
- {name: account, do: POST /api/v1/~/serviceaccounts, body: {metadata: {name: default}}}
- {name: token, do: POST /api/v1/~/serviceaccounts/default/token, body: {spec: {audiences: [x]}}}
- name: pod
  do: POST /api/v1/~/pods
  body: {metadata: {name: p}, spec: &pod {containers: [{name: c, image: i}]}}
  answers: {m: {patch: [{op: add, path: /spec/initContainers, value: [{image: car, name: side, unknown: 1}]}]}}
- {name: status, do: PATCH /api/v1/~/pods/p/status, type: merge, body: {status: {message: m}}}
- {name: exec, do: "POST /api/v1/~/pods/p/exec?command=ls&command=-l&stdout=1", answers: &no {v: {allowed: false}}}
- {name: mutated exec, do: "POST /api/v1/~/pods/p/exec?command=ls&stdout=1", answers: {m: {patch: [{op: add, path: /container, value: other}]}}}
- {name: attach, do: "GET /api/v1/~/pods/p/attach?stdin=true&container=c", answers: *no}
- {name: port-forward, do: "POST /api/v1/~/pods/p/portforward?ports=1,2", answers: *no}
- {name: proxy, do: "GET /api/v1/~/services/s:80/proxy/%78/y/", answers: *no}
- {name: old binding, do: POST /api/v1/~/bindings, body: &binding {metadata: {name: p}, target: {name: n1}}, answers: *no}
- {name: binding, do: POST /api/v1/~/pods/p/binding, body: *binding, answers: {m: {patch: [{op: add, path: /target/name, value: n2}]}}}
- {name: bound, do: GET /api/v1/~/pods/p}
- {name: eviction, do: POST /api/v1/~/pods/p/eviction, body: {apiVersion: policy/v1, kind: Eviction, metadata: {name: p}}}
- name: deployment
  do: POST /apis/apps/v1/~/deployments
  body: {metadata: {name: d}, spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: *pod}}}
- {name: scale, do: PATCH /apis/apps/v1/~/deployments/d/scale, type: merge, body: {spec: {replicas: 9}}, answers: {m: {patch: [{op: add, path: /spec/replicas, value: 3}]}}}
- {name: review, do: POST /apis/authentication.k8s.io/v1/selfsubjectreviews, body: {}, answers: *no}
- {name: forbidden, do: GET /api/v1/~/pods, headers: {Impersonate-Group: nobody}}
- {name: allowed by a role, do: GET /apis/none, headers: {Impersonate-Group: nobody}}
- {name: unauthenticated, do: GET /api/v1/~/pods, headers: {Authorization: Bearer wrong}}

- {name: remarks, validating: {v: {}}, answers: {m: {warnings: [one], auditAnnotations: {k: v, "not a key": v}}, v: {warnings: [two]}}}
- {name: denied with a status, answers: {m: {allowed: false, status: {code: 422, reason: Invalid, message: bad, details: {causes: [{field: f}]}}}}}
- {name: denied as a success, answers: {v: {allowed: false, status: {code: 200, status: Success, message: bad}}}}
- {name: denied with its own reason, answers: {v: {allowed: false, status: {reason: because}}}}
- {name: nulls, answers: {m: {patch: null, patchType: null, status: null, warnings: null, auditAnnotations: null}}}
- {name: other uid, answers: {m: {uid: other}}}
- {name: no response, answers: {m: {review: {response: null}}}}
- {name: no kind, answers: {m: {review: {kind: "", apiVersion: ""}}}}
- {name: no JSON, answers: {m: {raw: "{"}}}
- {name: server error, answers: {m: {http: 500, raw: oops}}}
- {name: validating patch, answers: {v: &add {patch: [{op: add, path: /data/x, value: z}]}}}
- {name: no patch type, answers: {m: {<<: *add, patchType: null}}}
- {name: other patch type, answers: {m: {<<: *add, patchType: Merge}}}
- {name: only a patch type, answers: {m: {patchType: JSONPatch}}}
- {name: empty patch, answers: {m: {patch: []}}}
- {name: no list of steps, answers: {m: {patch: {a: b}}}}
- {name: patch that does not apply, answers: {m: {patch: [{op: add, path: /x/y, value: 1}]}}}
- {name: ill-typed patch, answers: {m: {patch: [{op: add, path: /data/x, value: 1}]}}}
- {name: invalid result, answers: {m: {patch: [{op: add, path: /data/a b, value: c}]}}}
- {name: other namespace, answers: {m: {patch: [{op: add, path: /metadata/namespace, value: default}]}}}
- {name: spoilt managers, answers: {m: {patch: [{op: add, path: /metadata/managedFields/0/operation, value: x}]}}}
- {name: time-out, mutating: {m: {timeoutSeconds: 1}}, answers: {m: {hang: true}}}
- {name: ignored, mutating: {m: {failurePolicy: Ignore}}, validating: {v: {failurePolicy: Ignore}}, answers: {m: {http: 500}, v: {uid: x}}}
- name: reinvocation
  mutating: {first: &again {reinvocationPolicy: IfNeeded}, once: {}, changer: *again, last: *again}
  answers: {changer: *add}
- name: selectors
  mutating: {}
  validating:
    team: {namespaceSelector: {matchLabels: {team: x}}}
    other-team: {namespaceSelector: {matchLabels: {team: z}}}
    labelled: {objectSelector: {matchLabels: {l: v}}}
    cluster: {rule: {scope: Cluster}}
    parts: {rule: {resources: [configmaps/*], operations: [UPDATE]}}
    nothing: {rules: []}
- {name: label given, do: PATCH /api/v1/~/configmaps/c, type: merge, body: {metadata: {labels: {l: v}}}}
- {name: label taken, do: PATCH /api/v1/~/configmaps/c, type: merge, body: {metadata: {labels: null}}}
- name: equivalent version
  mutating: {m: {rule: &v1 {apiVersions: [v1], resources: [horizontalpodautoscalers, things]}}}
  validating: {exact: {rule: *v1, matchPolicy: Exact}, v: {rule: {apiGroups: [events.k8s.io], resources: [events]}}}
  do: POST /apis/autoscaling/v2/~/horizontalpodautoscalers
  body: {metadata: {name: h}, spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: d}}}
  answers: {m: {patch: [{op: add, path: /spec/targetCPUUtilizationPercentage, value: 7}]}}
- {name: equivalent group, do: POST /api/v1/~/events, body: {metadata: {name: e}, involvedObject: {namespace: a}, message: m}}
- name: definition
  do: POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions
  body:
    metadata: {name: things.example.com}
    spec:
      group: example.com
      scope: Namespaced
      names: {plural: things, kind: Thing}
      versions:
      - &version
        name: v1
        served: true
        storage: true
        subresources: {scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size}}
        schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {size: {type: integer, default: 1}}}}}}
      - {<<: *version, name: v2, storage: false}
- name: custom object
  await: /apis/example.com/v2/things
  do: POST /apis/example.com/v2/~/things
  body: {apiVersion: example.com/v2, kind: Thing, metadata: {name: t}}
  answers: {m: {patch: [{op: add, path: /spec, value: {unknown: 1}}]}}
- {name: custom scale, mutating: {m: {rule: {resources: [things/*]}}}, do: PATCH /apis/example.com/v2/~/things/t/scale, type: merge, body: {spec: {replicas: 9}},
   answers: {m: {patch: [{op: add, path: /spec/replicas, value: 3}]}}}
- {name: custom delete, do: DELETE /apis/example.com/v2/~/things/t}
- name: conditions
  validating:
    holds: {matchConditions: [{name: a, expression: "object.data.a == 'b' && oldObject == null && request.userInfo.username == 'ann' && request.dryRun"}]}
    may: {matchConditions: [{name: a, expression: "authorizer.requestResource.check('create').allowed()"}]}
    may-not: {matchConditions: [{name: a, expression: "authorizer.serviceAccount('a', 'default').group('').resource('pods').check('get').allowed()"}]}
    overruled: {matchConditions: [&broken {name: a, expression: "object.data.none == 'x'"}, {name: b, expression: "false"}]}
    ignored: {matchConditions: [*broken], failurePolicy: Ignore}
- {name: broken condition, validating: {v: {matchConditions: [*broken]}}}

# What differs, and a regular expression for its lines in the report.
known:
  A PUT without uid, resourceVersion or creationTimestamp has them before it is mutated: '^update \.reviews\./m.*metadata\.\w+: theirs "absent"'
  A Scale or Binding is shown without managedFields: '(scale|binding) \.reviews.*managedFields: .* ours "absent"'
  A TokenRequest is validated before it has a name, uid and time: '^token \.reviews\./v.*metadata\.\w+: .* ours "absent"'
  A reason that Kubernetes does not define is only in the message: 'reason: theirs "because"'
  What is wrong with an answer's JSON is said in other words: '^no (JSON|list of steps) .*message:'
  Audited DeleteOptions have the apiVersion that was sent: '__internal'
  An audited body has defaults only if it is of a stored kind and version: '^token .*requestObject\.spec\.expirationSeconds:'

# Every directive of a strategic merge patch, every operation of a JSON patch, and field validation of patches.
- {name: create, do: "POST /api/v1/~/podtemplates",
   body: {metadata: {name: t, labels: {a: a, b: b}, finalizers: [x.io/a, x.io/b, x.io/c]}, template: {spec: {
     containers: [{name: a, image: a, args: [p, q], env: [{name: A, value: a}, {name: B}, {name: A, value: b}]}, {name: b, image: b}, {name: c, image: c}],
     tolerations: [{key: a}], volumes: [{name: v, emptyDir: {}}]}}}}

- {name: replace a map, do: &metadata "PATCH /api/v1/~/podtemplates/t?dryRun=All", type: strategic,
   body: {metadata: {labels: {$patch: replace, c: c}}}}
- {name: replace a map with a null, do: *metadata, type: strategic, body: {metadata: {labels: {$patch: replace, c: null}}}}
- {name: delete a map, do: *metadata, type: strategic, body: {metadata: {labels: {$patch: delete}}}}
- {name: merge a map by directive, do: *metadata, type: strategic, body: {metadata: {labels: {$patch: merge, c: c}}}}
- {name: unknown directive, do: *metadata, type: strategic, body: {metadata: {labels: {$patch: other}}}}
- {name: unknown key with a dollar, do: *metadata, type: strategic, body: {metadata: {$other: 1}}}
- {name: replace a map that is absent, do: *metadata, type: strategic, body: {metadata: {annotations: {$patch: replace, c: c}}}}
- {name: null in a map that is absent, do: *metadata, type: strategic, body: {metadata: {annotations: {c: null, d: d}}}}
- {name: retain keys, do: *metadata, type: strategic, body: {metadata: {labels: {$retainKeys: [a, c], c: c}}}}
- {name: retain keys that miss one, do: *metadata, type: strategic, body: {metadata: {labels: {$retainKeys: [a], c: c}}}}
- {name: retain keys that are no list, do: *metadata, type: strategic, body: {metadata: {labels: {$retainKeys: a}}}}
- {name: merge scalars, do: *metadata, type: strategic, body: {metadata: {finalizers: [x.io/d, x.io/b, x.io/d]}}}
- {name: merge no scalars, do: *metadata, type: strategic, body: {metadata: {finalizers: []}}}
- {name: delete scalars, do: *metadata, type: strategic, body: {metadata: {$deleteFromPrimitiveList/finalizers: [x.io/b, x.io/z]}}}
- {name: delete scalars that are no list, do: *metadata, type: strategic, body: {metadata: {$deleteFromPrimitiveList/finalizers: x.io/b}}}
- {name: delete scalars with null, do: *metadata, type: strategic, body: {metadata: {$deleteFromPrimitiveList/finalizers: null}}}
- {name: delete scalars of no field, do: *metadata, type: strategic, body: {metadata: {$deleteFromPrimitiveList: [a]}}}
- {name: order scalars, do: *metadata, type: strategic, body: {metadata: {$setElementOrder/finalizers: [x.io/c, x.io/a]}}}
- {name: order and add and delete scalars, do: *metadata, type: strategic,
   body: {metadata: {$setElementOrder/finalizers: [x.io/c, x.io/d, x.io/a], finalizers: [x.io/d], $deleteFromPrimitiveList/finalizers: [x.io/b]}}}
- {name: order that misses a scalar, do: *metadata, type: strategic,
   body: {metadata: {$setElementOrder/finalizers: [x.io/c], finalizers: [x.io/d]}}}
- {name: empty order, do: *metadata, type: strategic, body: {metadata: {$setElementOrder/finalizers: [], finalizers: [x.io/d]}}}
- {name: order that is no list, do: *metadata, type: strategic, body: {metadata: {$setElementOrder/finalizers: a}}}
- {name: order of no field, do: *metadata, type: strategic, body: {metadata: {$setElementOrder: []}}}
- {name: object among scalars, do: *metadata, type: strategic, body: {metadata: {finalizers: [{$patch: replace}]}}}
- {name: number among strings, do: *metadata, type: strategic, body: {metadata: {finalizers: [1]}}}

- {name: add an element, do: &spec "PATCH /api/v1/~/podtemplates/t?dryRun=All", type: strategic,
   body: {template: {spec: {containers: [{name: d, image: d}]}}}}
- {name: merge in another order, do: *spec, type: strategic,
   body: {template: {spec: {containers: [{name: c, image: x}, {name: d, image: d}, {name: a, image: x}]}}}}
- {name: merge an element twice, do: *spec, type: strategic,
   body: {template: {spec: {containers: [{name: d, image: d}, {name: d, args: [x]}]}}}}
- {name: delete an element, do: *spec, type: strategic,
   body: {template: {spec: {containers: [{name: b, $patch: delete}, {name: z, $patch: delete}]}}}}
- {name: delete and add an element, do: *spec, type: strategic,
   body: {template: {spec: {containers: [{name: b, $patch: delete}, {name: b, image: x}]}}}}
- {name: delete without a key, do: *spec, type: strategic, body: {template: {spec: {containers: [{$patch: delete}]}}}}
- {name: element without a key, do: *spec, type: strategic, body: {template: {spec: {containers: [{image: x}]}}}}
- {name: replace a list, do: *spec, type: strategic, body: {template: {spec: {containers: [{name: d, image: d}, {$patch: replace}]}}}}
- {name: replace a list from within an element, do: *spec, type: strategic,
   body: {template: {spec: {containers: [{name: d, image: d}, {name: a, image: x, $patch: replace}]}}}}
- {name: replace a list without keys, do: *spec, type: strategic, body: {template: {spec: {containers: [{image: d}, {$patch: replace}]}}}}
- {name: merge a list by directive, do: *spec, type: strategic, body: {template: {spec: {containers: [{$patch: merge}]}}}}
- {name: unknown directive in a list, do: *spec, type: strategic, body: {template: {spec: {containers: [{$patch: other}]}}}}
- {name: directive in a list that is absent, do: *spec, type: strategic,
   body: {template: {spec: {initContainers: [{name: i, image: i}, {name: j, $patch: delete}]}}}}
- {name: directive in an atomic list, do: *spec, type: strategic, body: {template: {spec: {tolerations: [{key: b, $patch: replace}]}}}}
- {name: directive in a new element, do: *spec, type: strategic,
   body: {template: {spec: {containers: [{name: d, image: d, env: [{name: A, $patch: delete}]}]}}}}
- {name: order elements, do: *spec, type: strategic, body: {template: {spec: {$setElementOrder/containers: [{name: c}, {name: a}]}}}}
- {name: order and change elements, do: *spec, type: strategic,
   body: {template: {spec: {$setElementOrder/containers: [{name: d}, {name: c}, {name: a}], containers: [{name: d, image: d}, {name: b, $patch: delete}]}}}}
- {name: order that contradicts, do: *spec, type: strategic,
   body: {template: {spec: {$setElementOrder/containers: [{name: c}, {name: a}], containers: [{name: a}, {name: c}]}}}}
- {name: order without keys, do: *spec, type: strategic, body: {template: {spec: {$setElementOrder/containers: [{image: c}]}}}}
- {name: order of a list that is absent, do: *spec, type: strategic,
   body: {template: {spec: {$setElementOrder/initContainers: [{name: c}]}}}}
- {name: order of an atomic list, do: *spec, type: strategic,
   body: {template: {spec: {containers: [{name: a, $setElementOrder/args: [q, p]}]}}}}
- {name: delete from an atomic list, do: *spec, type: strategic,
   body: {template: {spec: {containers: [{name: a, $deleteFromPrimitiveList/args: [p]}]}}}}
- {name: merge into a repeated key, do: *spec, type: strategic,
   body: {template: {spec: {containers: [{name: a, env: [{name: A, value: x}]}]}}}}
- {name: merge beside a repeated key, do: *spec, type: strategic, body: {template: {spec: {containers: [{name: a, env: [{name: C}]}]}}}}
- {name: delete a repeated key, do: *spec, type: strategic,
   body: {template: {spec: {containers: [{name: a, env: [{name: A, $patch: delete}]}]}}}}
- {name: order a repeated key, do: *spec, type: strategic,
   body: {template: {spec: {containers: [{name: a, $setElementOrder/env: [{name: A}, {name: B}, {name: A}], env: [{name: A, value: x}, {name: B, value: x}]}]}}}}
- {name: switch a union, do: *spec, type: strategic,
   body: {template: {spec: {volumes: [{name: v, $retainKeys: [name, secret], secret: {secretName: s}}]}}}}
- {name: retain keys in a new element, do: *spec, type: strategic,
   body: {template: {spec: {volumes: [{name: w, $retainKeys: [name, emptyDir], emptyDir: {}}]}}}}
- {name: object for a list, do: *spec, type: strategic, body: {template: {spec: {containers: {name: a}}}}}
- {name: create a config map, do: "POST /api/v1/~/configmaps", body: {metadata: {name: c, finalizers: [x.io/a, x.io/b]}, data: {a: a}}}

- {name: append, do: &json "PATCH /api/v1/~/configmaps/c?dryRun=All", type: json-patch,
   body: [{op: add, path: /metadata/finalizers/-, value: x.io/c}]}
- {name: insert from the end, do: *json, type: json-patch, body: [{op: add, path: /metadata/finalizers/-1, value: x.io/c}]}
- {name: insert beyond the end, do: *json, type: json-patch, body: [{op: add, path: /metadata/finalizers/3, value: x.io/c}]}
- {name: index with a leading zero, do: *json, type: json-patch, body: [{op: remove, path: /metadata/finalizers/01}]}
- {name: remove from the end, do: *json, type: json-patch, body: [{op: remove, path: /metadata/finalizers/-1}]}
- {name: add below what is absent, do: *json, type: json-patch, body: [{op: add, path: /metadata/labels/a, value: a}]}
- {name: escapes, do: *json, type: json-patch,
   body: [{op: add, path: /metadata/labels, value: {}}, {op: add, path: /metadata/labels/x.io~1a, value: a}]}
- {name: add without a value, do: *json, type: json-patch, body: [{op: add, path: /data/b}]}
- {name: replace what is absent, do: *json, type: json-patch, body: [{op: replace, path: /data/b, value: b}]}
- {name: replace the document, do: *json, type: json-patch,
   body: [{op: replace, path: "", value: {apiVersion: v1, kind: ConfigMap, metadata: {name: c}}}]}
- {name: add the document, do: *json, type: json-patch,
   body: [{op: add, path: "", value: {apiVersion: v1, kind: ConfigMap, metadata: {name: c}}}]}
- {name: move, do: *json, type: json-patch, body: [{op: move, from: /data/a, path: /data/b}]}
- {name: move what is absent, do: *json, type: json-patch, body: [{op: move, from: /data/z, path: /data/b}]}
- {name: copy, do: *json, type: json-patch, body: [{op: copy, from: /data, path: /metadata/labels}]}
- {name: copy what is absent, do: *json, type: json-patch, body: [{op: copy, from: /data/z, path: /data/b}]}
- {name: copy from nowhere, do: *json, type: json-patch, body: [{op: copy, path: /data/b}]}
- {name: test for absence, do: *json, type: json-patch, body: [{op: test, path: /data/z, value: null}]}
- {name: test below what is absent, do: *json, type: json-patch, body: [{op: test, path: /z/z, value: null}]}
- {name: test the revision, do: *json, type: json-patch, body: [{op: test, path: /metadata/resourceVersion, value: $REVISION}]}
- {name: unknown operation, do: *json, type: json-patch, body: [{op: other, path: /data}]}
- {name: no operation, do: *json, type: json-patch, body: [{path: /data}]}
- {name: no path, do: *json, type: json-patch, body: [{op: remove}]}
- {name: path that is a number, do: *json, type: json-patch, body: [{op: remove, path: 1}]}
- {name: operation that is a number, do: *json, type: json-patch, body: [1]}
- {name: remove the kind, do: *json, type: json-patch, body: [{op: remove, path: /kind}, {op: remove, path: /apiVersion}]}

- {name: merge Warn duplicate, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Warn", type: merge,
   text: '{"data":{"b":"1","b":"2"}}'}
- {name: merge Warn duplicate and unknown, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Warn", type: merge,
   text: '{"data":{"b":"1","b":"2"},"z":1}'}
- {name: merge Warn cut off, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Warn", type: merge, text: '{"data":'}
- {name: strategic Warn duplicate, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Warn", type: strategic,
   text: '{"data":{"b":"1","b":"2"}}'}
- {name: strategic Warn duplicate and unknown, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Warn", type: strategic,
   text: '{"data":{"b":"1","b":"2"},"z":1}'}
- {name: strategic Warn cut off, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Warn", type: strategic, text: '{"data":'}
- {name: JSON patch Warn, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Warn", type: json-patch,
   text: '[{"op":"add","op":"add","z":1,"path":"/z","value":1}]'}
- {name: JSON patch Warn of an object, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Warn", type: json-patch, body: {}}
- {name: create Warn embedded, do: "POST /apis/apps/v1/~/controllerrevisions?dryRun=All&fieldValidation=Warn",
   text: '{"metadata":{"name":"r","Name":"s"},"data":{"a":1,"a":2,"z":null},"revision":1,"revision":2}'}
- {name: update Warn, do: "PUT /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Warn",
   text: '{"metadata":{"name":"c"},"data":{"a":"1"},"data":{"b":"2"},"z":{"a":1,"a":2}}'}
- {name: merge Strict duplicate, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Strict", type: merge,
   text: '{"data":{"b":"1","b":"2"}}'}
- {name: merge Strict duplicate and unknown, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Strict", type: merge,
   text: '{"data":{"b":"1","b":"2"},"z":1}'}
- {name: strategic Strict duplicate, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Strict", type: strategic,
   text: '{"data":{"b":"1","b":"2"}}'}
- {name: strategic Strict duplicate and unknown, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Strict", type: strategic,
   text: '{"data":{"b":"1","b":"2"},"z":1}'}
- {name: JSON patch Strict, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Strict", type: json-patch,
   text: '[{"op":"add","op":"add","z":1,"path":"/z","value":1}]'}
- {name: JSON patch Strict of an object, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Strict", type: json-patch, body: {}}
- {name: create Strict embedded, do: "POST /apis/apps/v1/~/controllerrevisions?dryRun=All&fieldValidation=Strict",
   text: '{"metadata":{"name":"r","Name":"s"},"data":{"a":1,"a":2,"z":null},"revision":1,"revision":2}'}
- {name: update Strict, do: "PUT /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Strict",
   text: '{"metadata":{"name":"c"},"data":{"a":"1"},"data":{"b":"2"},"z":{"a":1,"a":2}}'}
- {name: merge Ignore duplicate, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Ignore", type: merge,
   text: '{"data":{"b":"1","b":"2"}}'}
- {name: merge Ignore duplicate and unknown, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Ignore", type: merge,
   text: '{"data":{"b":"1","b":"2"},"z":1}'}
- {name: merge Ignore cut off, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Ignore", type: merge, text: '{"data":'}
- {name: strategic Ignore duplicate, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Ignore", type: strategic,
   text: '{"data":{"b":"1","b":"2"}}'}
- {name: strategic Ignore duplicate and unknown, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Ignore", type: strategic,
   text: '{"data":{"b":"1","b":"2"},"z":1}'}
- {name: strategic Ignore cut off, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Ignore", type: strategic,
   text: '{"data":'}
- {name: JSON patch Ignore, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Ignore", type: json-patch,
   text: '[{"op":"add","op":"add","z":1,"path":"/z","value":1}]'}
- {name: JSON patch Ignore of an object, do: "PATCH /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Ignore", type: json-patch, body: {}}
- {name: create Ignore embedded, do: "POST /apis/apps/v1/~/controllerrevisions?dryRun=All&fieldValidation=Ignore",
   text: '{"metadata":{"name":"r","Name":"s"},"data":{"a":1,"a":2,"z":null},"revision":1,"revision":2}'}
- {name: update Ignore, do: "PUT /api/v1/~/configmaps/c?dryRun=All&fieldValidation=Ignore",
   text: '{"metadata":{"name":"c"},"data":{"a":"1"},"data":{"b":"2"},"z":{"a":1,"a":2}}'}

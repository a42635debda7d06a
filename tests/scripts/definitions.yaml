# The life of a definition: names, discovery, routes, server-side apply, a changing schema, deletion.
- {name: define, do: "POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions",
   body: {metadata: {name: things.life.example.com}, spec: {group: life.example.com, scope: Namespaced,
     names: {plural: things, kind: Thing, shortNames: [th, tg], categories: [all]}, versions: [
       {name: v1, served: true, storage: true, subresources: {status: {}, scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size}},
        schema: &schema {openAPIV3Schema: {type: object, properties: {status: {type: object, default: {}, properties: {size: {type: integer, default: 0}}},
          spec: {type: object, properties: {size: {type: integer}, color: {type: string}, list: {type: array, items: {type: string}},
            set: {type: array, x-kubernetes-list-type: set, items: {type: string}}, map: {type: object, additionalProperties: {type: string}},
            any: {x-kubernetes-preserve-unknown-fields: true}}}}}}},
       {name: v2, served: true, storage: false, deprecated: true, deprecationWarning: gone soon, schema: *schema },
       {name: v3, served: false, storage: false, schema: *schema }]}}}
- {name: resources, do: "GET /apis/life.example.com/v1?until=found"}
- {name: established, do: "GET /apis/apiextensions.k8s.io/v1/customresourcedefinitions/things.life.example.com"}
- {name: group, do: "GET /apis/life.example.com"}
- {name: all groups, do: "GET /apis"}
- {name: all in one, do: "GET /apis", headers: {accept: "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"}}
- {name: a version that is not served, do: "GET /apis/life.example.com/v3"}
- {name: its objects, do: "GET /apis/life.example.com/v3/things"}
- {name: another resource, do: "GET /apis/life.example.com/v1/others"}
- {name: no namespace, do: "GET /apis/life.example.com/v1/things/a"}
- {name: an odd method, do: "OPTIONS /apis/life.example.com/v1/~/things"}
- {name: delete in all namespaces, do: "DELETE /apis/life.example.com/v1/things"}
- {name: put a collection, do: "PUT /apis/life.example.com/v1/~/things",
   body: {apiVersion: life.example.com/v1, kind: Thing, metadata: {name: a}}}
- {name: an odd type, do: "GET /apis/life.example.com/v1/~/things", headers: {accept: text/html}}
- {name: protobuf or JSON, do: "GET /apis/life.example.com/v1/~/things", headers: {accept: "application/vnd.kubernetes.protobuf,application/json"}}
- {name: a rival, do: "POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions",
   body: {metadata: {name: rivals.life.example.com}, spec: {group: life.example.com, scope: Cluster, names: {plural: rivals, kind: Rival, shortNames: [th, tg]},
     versions: [{name: v1, served: true, storage: true, schema: *schema }]}}}
- {name: is not accepted, do: "GET /apis/apiextensions.k8s.io/v1/customresourcedefinitions/rivals.life.example.com"}
- {name: nor served, do: "GET /apis/life.example.com/v1/rivals"}

- {name: apply, do: "PATCH /apis/life.example.com/v1/~/things/a?fieldManager=a", type: apply,
   body: {apiVersion: life.example.com/v1, kind: Thing, metadata: {name: a}, spec: {list: [a], set: [a], map: {a: a}, any: {a: {b: 1}}}}}
- {name: no scale, do: "GET /apis/life.example.com/v1/~/things/a/scale"}
- {name: nor by a patch, do: "PATCH /apis/life.example.com/v1/~/things/a/scale", type: merge,
   body: {}}
- {name: scale, do: "PATCH /apis/life.example.com/v1/~/things/a/scale?fieldManager=s", type: merge,
   body: {spec: {replicas: 2}}}
- {name: conflicts across versions, do: "PATCH /apis/life.example.com/v2/~/things/a?fieldManager=b", type: apply,
   body: {apiVersion: life.example.com/v2, kind: Thing, metadata: {name: a}, spec: {size: 3, list: [b], map: {a: b}}}}
- {name: shares across versions, do: "PATCH /apis/life.example.com/v2/~/things/a?fieldManager=b", type: apply,
   body: {apiVersion: life.example.com/v2, kind: Thing, metadata: {name: a}, spec: {set: [b], map: {b: b}}}}
- {name: apply an unknown field, do: "PATCH /apis/life.example.com/v1/~/things/a?fieldManager=c&dryRun=All", type: apply,
   body: {apiVersion: life.example.com/v1, kind: Thing, metadata: {name: a}, spec: {other: 1}}}
- {name: apply a wrong scalar, do: "PATCH /apis/life.example.com/v1/~/things/a?fieldManager=c&dryRun=All", type: apply,
   body: {apiVersion: life.example.com/v1, kind: Thing, metadata: {name: a}, spec: {size: a}}}
- {name: apply a wrong list, do: "PATCH /apis/life.example.com/v1/~/things/a?fieldManager=c&dryRun=All", type: apply,
   body: {apiVersion: life.example.com/v1, kind: Thing, metadata: {name: a}, spec: {list: a}}}
- {name: apply a wrong map, do: "PATCH /apis/life.example.com/v1/~/things/a?fieldManager=c&dryRun=All", type: apply,
   body: {apiVersion: life.example.com/v1, kind: Thing, metadata: {name: a}, spec: {map: [a]}}}
- {name: apply a null, do: "PATCH /apis/life.example.com/v1/~/things/a?fieldManager=c&dryRun=All", type: apply,
   body: {apiVersion: life.example.com/v1, kind: Thing, metadata: {name: a}, spec: {color: null}}}
- {name: apply twice in a set, do: "PATCH /apis/life.example.com/v1/~/things/a?fieldManager=c&dryRun=All", type: apply,
   body: {apiVersion: life.example.com/v1, kind: Thing, metadata: {name: a}, spec: {set: [c, c]}}}
- {name: apply a scalar over anything, do: "PATCH /apis/life.example.com/v1/~/things/a?fieldManager=c&dryRun=All", type: apply,
   body: {apiVersion: life.example.com/v1, kind: Thing, metadata: {name: a}, spec: {any: 1}}}
- {name: apply less in the other version, do: "PATCH /apis/life.example.com/v2/~/things/a?fieldManager=a", type: apply,
   body: {apiVersion: life.example.com/v2, kind: Thing, metadata: {name: a}, spec: {list: [a]}}}
- {name: apply empty collections, do: "PATCH /apis/life.example.com/v1/~/things/a?fieldManager=b", type: apply,
   body: {apiVersion: life.example.com/v1, kind: Thing, metadata: {name: a}, spec: {set: [], map: {}}}}
- {name: apply nothing, do: "PATCH /apis/life.example.com/v1/~/things/a?fieldManager=b", type: apply,
   body: {apiVersion: life.example.com/v1, kind: Thing, metadata: {name: a}}}
- {name: repeated in YAML, do: "POST /apis/life.example.com/v1/~/things?fieldValidation=Strict", type: application/yaml,
   text: "apiVersion: life.example.com/v1\nkind: Thing\nmetadata: {name: y, x: 1}\nspec:\n  size: 1\n  size: 2\n  z: 1"}
- {name: repeated in JSON, do: "POST /apis/life.example.com/v1/~/things?dryRun=All",
   text: '{"apiVersion":"life.example.com/v1","kind":"Thing","metadata":{"name":"y"},"spec":{"size":1,"size":2,"z":1}}' }
- {name: a strict patch, do: "PATCH /apis/life.example.com/v1/~/things/a?fieldValidation=Strict", type: merge,
   body: {spec: {z: 1}}}
- {name: no object, do: "POST /apis/life.example.com/v1/~/things", text: "[]"}
- {name: no JSON, do: "POST /apis/life.example.com/v1/~/things", text: "{"}

- {name: one that is held, do: "POST /apis/life.example.com/v1/~/things",
   body: {apiVersion: life.example.com/v1, kind: Thing, metadata: {name: b, finalizers: [a.io/b]}, spec: {color: red}}}
- {name: change the definition, do: "PATCH /apis/apiextensions.k8s.io/v1/customresourcedefinitions/things.life.example.com", type: json-patch,
   body: [{op: add, path: /spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/color/default, value: blue},
     {op: add, path: /spec/versions/2/selectableFields, value: [{jsonPath: .spec.color}]}, {op: add, path: /spec/versions/2/served, value: true},
     {op: add, path: /spec/versions/0/storage, value: false}, {op: add, path: /spec/versions/2/storage, value: true}]}
- {name: selected by a later default, do: "GET /apis/life.example.com/v3/things?until=found&fieldSelector=spec.color%3Dblue"}
- {name: stored anew, do: "PATCH /apis/life.example.com/v1/~/things/b", type: merge,
   body: {}}
- {name: only once, do: "PATCH /apis/life.example.com/v1/~/things/b", type: merge,
   body: {}}
- {name: mixed versions, do: "GET /apis/life.example.com/v1/~/things"}
- {name: delete the definition, do: "DELETE /apis/apiextensions.k8s.io/v1/customresourcedefinitions/things.life.example.com"}
- {name: it waits, do: "GET /apis/apiextensions.k8s.io/v1/customresourcedefinitions/things.life.example.com"}
- {name: for one object, do: "GET /apis/life.example.com/v1/~/things"}
- {name: fewer verbs, do: "GET /apis/life.example.com/v1"}
- {name: no more are created, do: "POST /apis/life.example.com/v1/~/things",
   body: {apiVersion: life.example.com/v1, kind: Thing, metadata: {name: c}}}
- {name: release it, do: "PATCH /apis/life.example.com/v1/~/things/b", type: merge,
   body: {metadata: {finalizers: null}}}
- {name: the rival gets the names, do: "GET /apis/life.example.com/v1/rivals?until=found"}
- {name: the definition is gone, do: "GET /apis/apiextensions.k8s.io/v1/customresourcedefinitions/things.life.example.com"}
- {name: delete the rival, do: "DELETE /apis/apiextensions.k8s.io/v1/customresourcedefinitions/rivals.life.example.com"}

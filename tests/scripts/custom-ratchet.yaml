# A schema is tightened over a stored object: which updates are still possible.

- name: definition
  do: POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions
  body:
    metadata: {name: things.ratchet.test}
    spec:
      group: ratchet.test
      scope: Cluster
      names: {plural: things, kind: Thing}
      versions:
      - name: v1
        served: true
        storage: true
        subresources: {status: {}}
        schema:
          openAPIV3Schema:
            type: object
            x-kubernetes-preserve-unknown-fields: true
- {name: object, do: "POST /apis/ratchet.test/v1/things?until=found",
   body: {apiVersion: ratchet.test/v1, kind: Thing, metadata: {name: a},
     spec: {text: long, free: 1, plain: [1, 2], keyed: [{a: p, b: 9}], set: [a, a], part: {a: 1}, all: {a: 9}}}}
- name: tightened, with a second version that shows when
  do: PATCH /apis/apiextensions.k8s.io/v1/customresourcedefinitions/things.ratchet.test
  type: json-patch
  body:
  - {op: add, path: /spec/versions/-, value: {name: v2, served: true, storage: false, schema: {openAPIV3Schema: {type: object}}}}
  - op: add
    path: /spec/versions/0/schema/openAPIV3Schema/properties
    value:
      spec:
        type: object
        properties:
          text: {type: string, maxLength: 2}
          free: {type: integer}
          plain: {type: array, items: {type: integer, minimum: 2, x-kubernetes-validations: [{rule: self > 1}]}}
          keyed:
            type: array
            x-kubernetes-list-type: map
            x-kubernetes-list-map-keys: [a]
            items: {type: object, required: [a], properties: {a: {type: string}, b: {type: integer, maximum: 1}}}
          set: {type: array, x-kubernetes-list-type: set, items: {type: string}}
          part: {type: object, required: [b], properties: &two {a: {type: integer}, b: {type: integer}}}
          all: {type: object, properties: *two, allOf: [{properties: {a: {maximum: 1}}}]}
- {name: in force, do: "GET /apis/ratchet.test/v2/things?until=found&labelSelector=none"}
- {name: another field, do: &try "PATCH /apis/ratchet.test/v1/things/a?dryRun=All", type: merge, body: {spec: {free: 2}}}
- {name: the faulty field, do: *try, type: merge, body: {spec: {text: longer}}}
- {name: a plain list, do: *try, type: merge, body: {spec: {plain: [1, 3]}}}
- {name: beside a keyed item, do: *try, type: merge, body: {spec: {keyed: [{a: q, b: 1}, {a: p, b: 9}]}}}
- {name: a keyed item, do: *try, type: merge, body: {spec: {keyed: [{a: p, b: 8}]}}}
- {name: a set, do: *try, type: merge, body: {spec: {set: [a, a, b, b]}}}
- {name: beside a required field, do: *try, type: merge, body: {spec: {part: {a: 2}}}}
- {name: under allOf, do: *try, type: merge, body: {spec: {all: {b: 1}}}}
- {name: end, do: DELETE /apis/apiextensions.k8s.io/v1/customresourcedefinitions/things.ratchet.test}

# OpenAPI's keywords and Kubernetes' extensions on custom objects, and the columns of their tables.

- name: definition
  do: POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions
  body:
    metadata: {name: things.keywords.test}
    spec:
      group: keywords.test
      scope: Cluster
      names: {plural: things, kind: Thing}
      versions:
      - name: v1
        served: true
        storage: true
        subresources: {status: {}, scale: {specReplicasPath: .spec.pool.size, statusReplicasPath: .status.size, labelSelectorPath: .spec.pods}}
        additionalPrinterColumns:
        - {name: C0, type: string, jsonPath: '.spec.list[?(@.type=="B")].size'}
        - {name: C1, type: string, jsonPath: '.spec.list[?(@.size > 1)].type'}
        - {name: C2, type: string, jsonPath: '.spec.list[?(@.type != ''A'')]'}
        - {name: C3, type: string, jsonPath: '.spec.list[?(@.up==true)].type'}
        - {name: C4, type: string, jsonPath: '.spec.list[?(@.up)].type'}
        - {name: C5, type: string, jsonPath: '.spec.list[?(@.size=="1")].type'}
        - {name: C6, type: string, jsonPath: '.spec.list[-1].type'}
        - {name: C7, type: string, jsonPath: '.spec.list[-1:].type'}
        - {name: C8, type: string, jsonPath: '.spec.list[*].up'}
        - {name: C9, type: string, jsonPath: '.spec.list[1,0].type'}
        - {name: C10, type: string, jsonPath: '.spec.list[5]'}
        - {name: C11, type: string, jsonPath: '.spec..up'}
        - {name: C12, type: string, jsonPath: '.spec.a\.b/c'}
        - {name: C13, type: string, jsonPath: '.spec[''a\.b/c'']'}
        - {name: C14, type: string, jsonPath: '.spec.one.*'}
        - {name: C15, type: string, jsonPath: '.spec.nothing'}
        - {name: C16, type: string, jsonPath: '.spec.large'}
        - {name: C17, type: integer, jsonPath: '.spec.large'}
        - {name: C18, type: number, jsonPath: '.spec.list[0].size'}
        - {name: C19, type: boolean, jsonPath: '.spec.large'}
        - {name: C20, type: date, jsonPath: '.spec.list[0].type'}
        - {name: C21, type: date, jsonPath: '.spec.empty'}
        - {name: C22, type: date, jsonPath: '.spec.absent'}
        - {name: C23, type: string, jsonPath: '.spec['}
        - {name: C24, type: string, jsonPath: '.spec.large'}
        schema:
          openAPIV3Schema:
            type: object
            properties:
              texts: {type: array, minItems: 1, maxItems: 6, items: {type: string, minLength: 2, maxLength: 3, pattern: '^\w+$'}}
              counts: {type: array, items: {type: integer, format: int32, minimum: 0, maximum: 2000000, multipleOf: 2}}
              wholes: {type: array, items: {type: integer}}
              shares: {type: array, items: {type: number, minimum: 0, exclusiveMinimum: true, maximum: 1.5, exclusiveMaximum: true}}
              tenths: {type: array, items: {type: number, format: float, multipleOf: 0.1, maximum: 3000000}}
              flags: {type: array, items: {type: boolean, nullable: true}}
              times: {type: array, items: {type: string, format: date-time}}
              ports: {type: array, items: {x-kubernetes-int-or-string: true, anyOf: [{type: integer}, {type: string}], pattern: "%$"}}
              choices: {type: array, items: {x-kubernetes-preserve-unknown-fields: true, nullable: true, enum: [a, 2.5, {b: 1}, null]}}
              sizes: {type: object, minProperties: 1, maxProperties: 2, additionalProperties: {type: integer}}
              closed: {type: object, additionalProperties: false}
              unions:
                type: array
                items:
                  type: object
                  properties: {a: {type: integer}, b: {type: integer}}
                  oneOf: [{required: [a]}, {required: [b], properties: {b: {minimum: 1}}}]
              clauses: {type: array, items: {type: string, allOf: [{pattern: a}, {pattern: b}], not: {enum: [ab]}, anyOf: [{minLength: 2}, {enum: [a]}]}}
              sets: {type: object, additionalProperties: {type: array, x-kubernetes-list-type: set, items: {type: string}}}
              keyed:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [a, b]
                items: {type: object, required: [a], properties: {a: {type: string}, b: {type: integer, default: 1}}}
              inner: {type: array, items: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}}
              spec: {type: object, x-kubernetes-preserve-unknown-fields: true}
              status: {type: object, required: [phase], not: {required: [old]}, properties: {phase: {type: string}, old: {type: string}}}
- {name: object, do: "POST /apis/keywords.test/v1/things?until=found",
   body: {apiVersion: keywords.test/v1, kind: Thing, metadata: {name: a},
     spec: {list: [{type: A, size: 1}, {type: B, size: 2, up: true}], a.b/c: d, one: {x: ["<"]}, large: 1234567.5, nothing: null, empty: ""}}}
- {name: table, do: GET /apis/keywords.test/v1/things, headers: {accept: "application/json;as=Table;v=v1;g=meta.k8s.io"}}
- {name: texts, do: &try "PATCH /apis/keywords.test/v1/things/a?dryRun=All", type: merge, body: {texts: [ab, a, abcd, äöü, 1, null, []]}}
- {name: too few items, do: *try, type: merge, body: {texts: []}}
- {name: no list, do: *try, type: merge, body: {texts: {}}}
- {name: counts, do: *try, type: merge, body: {counts: [0, -2, 3, 2000002, 4000000000, 1.5, "1", true]}}
- {name: wholes, do: *try, type: merge, body: {wholes: [9223372036854775807, 1.5, {}]}}
- {name: shares, do: *try, type: merge, body: {shares: [0, 0.5, 1, 1.5, 2]}}
- {name: tenths, do: *try, type: merge, body: {tenths: [0.3, 0.35, 1, 3000000.5]}}
- {name: flags, do: *try, type: merge, body: {flags: [true, null, 0]}}
- {name: times, do: *try, type: merge, body: {times: [1, true, ""]}}
- {name: ports, do: *try, type: merge, body: {ports: [1, 5%, a, 1.5, true, null]}}
- {name: choices, do: *try, type: merge, body: {choices: [a, 2.5, {b: 1}, b, {b: 2}, null]}}
- {name: too few properties, do: *try, type: merge, body: {sizes: {}}}
- {name: too many properties, do: *try, type: merge, body: {sizes: {a: 1, b: 2, c.d: x}}}
- {name: closed, do: *try, type: merge, body: {closed: {a: 1}}}
- {name: unions, do: *try, type: merge, body: {unions: [{a: 1}, {}, {a: 1, b: 1}, {b: 0}]}}
- {name: clauses, do: *try, type: merge, body: {clauses: [ba, ab, a, c]}}
- {name: sets, do: *try, type: merge, body: {sets: {one: [a, b, a, a, b]}}}
- {name: keyed, do: *try, type: merge, body: {keyed: [{a: x}, {a: x, b: 2}, {a: x, b: 1}, {}]}}
- {name: keyed scalars, do: *try, type: merge, body: {keyed: [1]}}
- {name: embedded types, do: *try, type: merge, body: {inner: [{}, {apiVersion: a/b/c, kind: A}, {apiVersion: v1, kind: A_}, {apiVersion: v1, kind: ""}]}}
- {name: embedded metadata, do: *try, type: merge, body: {inner: [{apiVersion: v1, kind: A, metadata: {name: a/b, namespace: A, labels: {a: "?"}}}]}}
- {name: negative replicas, do: *try, type: merge, body: {spec: {pool: {size: -1}}}}
- {name: many replicas, do: *try, type: merge, body: {spec: {pool: {size: 3000000000}}}}
- {name: odd replicas, do: *try, type: merge, body: {spec: {pool: {size: x}, pods: 1}}}
- {name: odd way to replicas, do: *try, type: merge, body: {spec: {pool: 1.5}}}
- {name: status, do: &status "PATCH /apis/keywords.test/v1/things/a/status?dryRun=All", type: merge, body: {status: {old: 1}}}
- {name: end, do: DELETE /apis/apiextensions.k8s.io/v1/customresourcedefinitions/things.keywords.test}

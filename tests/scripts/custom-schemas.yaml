# Definitions whose defaults, rules or patterns are wrong.

- name: definition
  do: POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions
  body:
    metadata: {name: things.schemas.test}
    spec:
      group: schemas.test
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
            properties: {a: {type: string}}
- {name: served, do: "GET /apis/schemas.test/v1/things?until=found"}
- {name: default of another type, do: &try "PATCH /apis/apiextensions.k8s.io/v1/customresourcedefinitions/things.schemas.test?dryRun=All", type: json-patch, body: [{op: add, path: &at /spec/versions/0/schema/openAPIV3Schema/properties/a,
   value: {type: string, default: 1}}]}
- {name: default out of range, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {type: object, default: {a: 0, c: 1}, required: [b], properties: {a: {type: integer, minimum: 1}}}}]}
- {name: default of items, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {type: array, items: {type: string, enum: [a], default: b}}}]}
- {name: default against a rule, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {type: integer, default: 0, x-kubernetes-validations: [{rule: self > 0}]}}]}
- {name: default against a transition, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {type: integer, default: 0, x-kubernetes-validations: [{rule: self > oldSelf}]}}]}
- {name: default of a resource, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true, default: {kind: A}}}]}
- {name: default of a kind, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {type: object, x-kubernetes-embedded-resource: true, properties: {kind: {type: string, default: a_}}}}]}
- {name: default of a name, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {type: object, x-kubernetes-embedded-resource: true, properties: {metadata: {type: object, properties: {name: {type: string, default: a/b}}}}}}]}
- {name: unknown field, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {type: object, x-kubernetes-validations: [{rule: self.a > 1, reason: FieldValueInvalid}]}}]}
- {name: wrong types, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {type: string, x-kubernetes-validations: [{rule: self > 1}, {rule: self}]}}]}
- {name: wrong messages, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {type: integer, x-kubernetes-validations: [{rule: "true", messageExpression: self}, {rule: "true", messageExpression: other}]}}]}
- {name: wrong pattern in a rule, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {type: string, x-kubernetes-validations: [{rule: "self.matches('(')"}]}}]}
- {name: no type, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {x-kubernetes-preserve-unknown-fields: true, x-kubernetes-validations: [{rule: "true"}]}}]}
- {name: rule above a fault, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {type: array, items: {type: string}, uniqueItems: true, x-kubernetes-validations: [{rule: other}]}}]}
- {name: no predecessor, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {type: array, maxItems: 1, items: {type: integer, x-kubernetes-validations: [{rule: self == oldSelf}]}}}]}
- {name: needless option, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {type: integer, x-kubernetes-validations: [{rule: self > 0, optionalOldSelf: false}]}}]}
- {name: quadratic, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {type: array, items: {type: string}, x-kubernetes-validations: [{rule: "self.all(a, self.all(b, a == b))"}]}}]}
- {name: a little too dear, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {type: array, items: {type: string}, maxItems: 40, x-kubernetes-validations: [{rule: "self.all(a, a.contains('x'))"}]}}]}
- {name: run too often, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {type: array, items: {type: string, maxLength: 99, x-kubernetes-validations: [{rule: "self.contains('x')"}]}}}]}
- {name: dear message, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {type: array, items: {type: string}, maxItems: 99, x-kubernetes-validations: [{rule: "true", messageExpression: "self.all(a, a.contains('x')) ? 'a' : 'b'"}]}}]}
- {name: recursive, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {$ref: "#"}}]}
- {name: repetitions of repetitions, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {type: string, pattern: "((a{100}){100}){100}"}}]}
- {name: look ahead, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {type: string, pattern: "(?=a)"}}]}
- {name: pattern that only Go reads, do: *try, type: json-patch, body: [{op: add, path: *at,
   value: {type: string, pattern: '^[\w-.]{,3}\Q*\E[[a]\/$'}}]}
- {name: end, do: DELETE /apis/apiextensions.k8s.io/v1/customresourcedefinitions/things.schemas.test}

# CEL rules on custom objects.

- name: definition
  do: POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions
  body:
    metadata: {name: things.rules.test}
    spec:
      group: rules.test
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
            x-kubernetes-validations: [{rule: "!has(self.title) || self.title == self.metadata.name + self.kind"}]
            properties:
              title: {type: string, maxLength: 9, minLength: 2}
              range:
                type: object
                properties:
                  min: {type: integer}
                  max-value: {type: integer}
                  tags: {type: object, additionalProperties: {type: string}}
                x-kubernetes-validations:
                - {rule: self.min <= self.max__dash__value, messageExpression: "'%d is too much'.format([self.min])", fieldPath: .min}
                - {rule: self.min != 1, reason: FieldValueForbidden, message: " one ", fieldPath: ".tags['a.b']"}
                - {rule: self.min != 1, reason: FieldValueRequired, messageExpression: "self.tags.x"}
                - {rule: self.min != 1, reason: FieldValueDuplicate}
                - {rule: self.min != 1, message: plain, messageExpression: "' '"}
              fixed: {type: string, x-kubernetes-validations: [{rule: self == oldSelf}]}
              later: {type: string, x-kubernetes-validations: [{rule: self == oldSelf}]}
              first: {type: integer, x-kubernetes-validations: [{rule: "oldSelf.hasValue() || self == 0", optionalOldSelf: true}]}
              either: {x-kubernetes-int-or-string: true, x-kubernetes-validations: [{rule: self > 1}]}
              waits: {type: object, additionalProperties: {type: string, format: duration, x-kubernetes-validations: [{rule: "self < duration('1h')"}]}}
              keyed:
                type: array
                maxItems: 9
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [a]
                items:
                  type: object
                  required: [a]
                  properties: {a: {type: string}, b: {type: integer, x-kubernetes-validations: [{rule: self >= oldSelf}]}}
              dear:
                type: array
                maxItems: 16
                items: {type: integer}
                x-kubernetes-validations: [{rule: "self.all(a, self.all(b, self.all(c, self.all(d, self.all(e, a == e)))))"}, {rule: "false"}]
              status: {type: object, properties: {done: {type: boolean, x-kubernetes-validations: [{rule: self}]}}}
- {name: object, do: "POST /apis/rules.test/v1/things?until=found",
   body: {apiVersion: rules.test/v1, kind: Thing, metadata: {name: a}, fixed: x, keyed: [{a: p, b: 1}, {a: q, b: 5}]}}
- {name: all hold, do: &try "PATCH /apis/rules.test/v1/things/a?dryRun=All", type: merge, body: {title: aThing, range: {min: 2, max-value: 2}, later: x, first: 0, either: 2, waits: {a: 1m}}}
- {name: at the root, do: *try, type: merge, body: {title: b}}
- {name: not checked, do: *try, type: merge, body: {title: much too long}}
- {name: computed message, do: *try, type: merge, body: {range: {min: 3, max-value: 2}}}
- {name: reasons, do: *try, type: merge, body: {range: {min: 1, max-value: 2}}}
- {name: missing field, do: *try, type: merge, body: {range: {min: 2}}}
- {name: transition, do: *try, type: merge, body: {fixed: z}}
- {name: removal, do: *try, type: merge, body: {fixed: null}}
- {name: no old value, do: *try, type: merge, body: {first: 1}}
- {name: other type, do: *try, type: merge, body: {either: a}}
- {name: values of a map, do: *try, type: merge, body: {waits: {a.b: 2h}}}
- {name: reordered, do: *try, type: merge, body: {keyed: [{a: q, b: 4}, {a: r, b: 0}, {a: p, b: 2}]}}
- {name: too dear, do: *try, type: merge, body: {dear: [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]}}
- {name: status, do: &status "PATCH /apis/rules.test/v1/things/a/status?dryRun=All", type: merge, body: {status: {done: false}}}
- {name: end, do: DELETE /apis/apiextensions.k8s.io/v1/customresourcedefinitions/things.rules.test}

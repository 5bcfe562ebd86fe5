# The value of `self` in expressions.txt.
sample:
  type: object
  properties:
    int: {type: integer}
    number: {type: number}
    text: {type: string, maxLength: 20}
    choice: {type: string, enum: [a, bcd]}
    bytes: {type: string, format: byte, maxLength: 8}
    date: {type: string, format: date}
    time: {type: string, format: date-time}
    duration: {type: string, format: duration}
    either: {x-kubernetes-int-or-string: true, maxLength: 5}
    empty: {type: string, nullable: true}
    absent: {type: string}
    x-y: {type: integer}
    namespace: {type: integer}
    free: {type: object, x-kubernetes-preserve-unknown-fields: true}
    resource: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}
    list: {type: array, maxItems: 5, items: {type: integer}}
    set: {type: array, maxItems: 4, x-kubernetes-list-type: set, items: {type: string, maxLength: 6}}
    keyed:
      type: array
      maxItems: 3
      x-kubernetes-list-type: map
      x-kubernetes-list-map-keys: [name]
      items: {type: object, required: [name], properties: {name: {type: string, maxLength: 4}}}
    map: {type: object, maxProperties: 3, additionalProperties: {type: string, maxLength: 7}}
  default:
    int: 1
    number: 2
    text: Héllo world
    choice: a
    bytes: YWJj
    date: '2020-01-02'
    time: '2020-01-02T03:04:05Z'
    duration: 90m
    either: 5%
    empty: null
    x-y: 3
    namespace: 4
    free: {a: 1}
    resource: {apiVersion: v1, kind: Pod, metadata: {name: p}}
    list: [1, 2, 3]
    set: [a, b]
    keyed: [{name: a}, {name: b}]
    map: {a: b}

# Each is the schema of `spec` in a CRD that is created as a dry run.
schemas:
- {type: integer, x-kubernetes-validations: [{rule: self + 1}]}
- {type: integer, x-kubernetes-validations: [{rule: self < 'a', reason: FieldValueForbidden, message: m}]}
- {type: integer, x-kubernetes-validations: [{rule: self > 0, messageExpression: self}]}
- {type: integer, x-kubernetes-validations: [{rule: self > 0, messageExpression: other}]}
- {type: integer, x-kubernetes-validations: [{rule: self > 0, optionalOldSelf: false}]}
- {type: integer, x-kubernetes-validations: [{rule: self > oldSelf, optionalOldSelf: true}]}
- {type: integer, x-kubernetes-validations: [{rule: self > 0, fieldPath: .a}, {rule: self > 0, fieldPath: ' '}]}
- {type: integer, default: 1, x-kubernetes-validations: [{rule: self > oldSelf}]}
- {type: integer, default: 1, x-kubernetes-validations: [{rule: oldSelf.hasValue(), optionalOldSelf: true}]}
- {type: object, default: {a: [0]}, properties: {a: {type: array, items: {type: integer, x-kubernetes-validations: [{rule: self > 0}]}}}}
- {type: object, properties: {a: {type: integer}}, x-kubernetes-validations: [{rule: has(self.b)}]}
- {type: object, properties: {a: {type: integer}}, x-kubernetes-validations: [{rule: 'true', fieldPath: a}, {rule: 'true', fieldPath: '[0]'}]}
- {type: object, properties: {a: {x-kubernetes-preserve-unknown-fields: true}}, x-kubernetes-validations: [{rule: has(self.a)}]}
- {x-kubernetes-preserve-unknown-fields: true, x-kubernetes-validations: [{rule: 'true'}]}
- {type: object, allOf: [{x-kubernetes-validations: [{rule: 'true'}]}]}
- {type: array, items: {type: array, items: {type: integer, x-kubernetes-validations: [{rule: self == oldSelf}]}}}
- {type: array, items: {type: string}, x-kubernetes-validations: [{rule: 'self.all(a, a.contains("b"))'}]}
- {type: array, items: {type: integer}, x-kubernetes-validations: [{rule: 'self.all(a, a > 0 && a < 9)'}]}
- {type: array, items: {type: string}, x-kubernetes-validations: [{rule: 'true', messageExpression: self.join()}]}
- {type: object, additionalProperties: {type: integer}, x-kubernetes-validations: [{rule: 'self.all(a, self[a] > 0 && self[a] < 9 && self[a] != 3 && self[a] != 4 && self[a] != 5)'}]}
- type: object
  additionalProperties:
    type: object
    required: [a, b]
    properties: {a: {type: boolean}, b: {type: string, maxLength: 500, default: ''}}
    x-kubernetes-validations: [{rule: self.b.matches('^a+$')}]

# The schema of a CRD with the status and scale subresources.
served:
  type: object
  x-kubernetes-validations:
  - {rule: "self.metadata.name != 'root' && self.kind == 'Gadget'"}
  - {rule: "self.?status.replicas.orValue(0) <= self.?spec.replicas.orValue(0)", fieldPath: .status.replicas, message: ' too many '}
  properties:
    metadata:
      type: object
      properties: {name: {type: string, x-kubernetes-validations: [{rule: "self != 'name'"}]}}
    status:
      type: object
      properties: {replicas: {type: integer, x-kubernetes-validations: [{rule: self >= oldSelf}]}}
    spec:
      type: object
      properties:
        replicas: {type: integer, x-kubernetes-validations: [{rule: self < 10}]}
        fixed: {type: string, maxLength: 5, x-kubernetes-validations: [{rule: self == oldSelf, message: is immutable}]}
        once: {type: integer, x-kubernetes-validations: [{rule: oldSelf.hasValue() || self == 0, optionalOldSelf: true}]}
        reasons:
          type: object
          properties: {v: {type: integer}, map: {type: object, additionalProperties: {type: integer}}}
          x-kubernetes-validations:
          - {rule: self.v != 1, reason: FieldValueForbidden, fieldPath: .v}
          - {rule: self.v != 2, reason: FieldValueRequired, fieldPath: ".map['a.b']"}
          - {rule: self.v != 3, reason: FieldValueDuplicate}
          - {rule: self.v < 4, message: static, messageExpression: "[' v is %d '.format([self.v]), ' ', 'a\\nb'][self.v - 4]"}
        map:
          type: object
          maxProperties: 5
          additionalProperties: {type: integer, nullable: true, x-kubernetes-validations: [{rule: self != 0}, {rule: self >= oldSelf}]}
        keyed:
          type: array
          maxItems: 5
          x-kubernetes-validations: [{rule: 'self.size() != 2'}]
          x-kubernetes-list-type: map
          x-kubernetes-list-map-keys: [name]
          items:
            type: object
            required: [name]
            properties: {name: {type: string}, v: {type: integer, x-kubernetes-validations: [{rule: self >= oldSelf}]}}
        costly:
          type: array
          maxItems: 3
          items:
            type: string
            format: byte
            maxLength: 16000
            x-kubernetes-validations: [&costly {rule: string(self).contains(string(self))}, *costly, *costly, *costly, *costly]
        negative: {type: integer, x-kubernetes-validations: [{rule: self < 0}]}
        atomic: {type: array, maxItems: 5, items: {type: integer, x-kubernetes-validations: [{rule: self < 0}]}}

# Each is merged into an object of that CRD, which is created as a dry run.
creates:
- {metadata: {name: root}}
- {metadata: {name: name}}
- {spec: {once: 1}}
- {spec: {fixed: too long, replicas: 10}}
- {spec: {reasons: {}}}
- {spec: {reasons: {v: 1}}}
- {spec: {reasons: {v: 2}}}
- {spec: {reasons: {v: 3}}}
- {spec: {reasons: {v: 4}}}
- {spec: {reasons: {v: 5}}}
- {spec: {reasons: {v: 6}}}
- {spec: {reasons: {v: 7}}}
- {spec: {map: {a.b: 0}}}

# The spec of an object that is stored before the CRD has rules.
stored: {replicas: 2, fixed: a, once: 0, map: {a: 2}, keyed: [{name: a, v: 1}, {name: b, v: 2}], negative: 1, atomic: [1]}

# Merge patches of that object or of a subresource, as dry runs.
patches:
- ['', {spec: {fixed: b}}]
- ['', {spec: {fixed: null, once: 5}}]
- ['', {spec: {map: {a: 1, b: 1}}}]
- ['', {spec: {keyed: [{name: b, v: 1}, {name: c, v: 0}, {name: a, v: 1}]}}]
- ['', {spec: {keyed: [{name: b, v: 2}, {name: a, v: 1}]}}]
- ['', {spec: {negative: 2}}]
- ['', {spec: {atomic: [1, -1]}}]
- [/status, {status: {replicas: 3}}]
- [/status, {status: {replicas: 2}}]
- [/scale, {spec: {replicas: 10}}]

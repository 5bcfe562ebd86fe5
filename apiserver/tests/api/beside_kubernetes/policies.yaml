# Each case has a namespace, a policy and a binding of its name.
#   given:    requests that come before any policy exists
#   rule:     merged into the policy's one rule, which by default names the creation of ConfigMaps
#   policy:   the policy's spec; with `mutations` it is a MutatingAdmissionPolicy
#   binding:  the binding's spec
#   invalid:  the policy is rejected
#   requests: each begins with its status code; a code alone stands for the creation of a ConfigMap `c` with `a: b`

# Verdicts and messages.
- name: default-message
  policy: {validations: [{expression: "true"}, {expression: " object.data.a == 'x' "}, {expression: "false"}]}
  requests:
    - "422"
    - '422 POST core:configmaps json {"metadata":{"name":"x"}}'
- name: forbidden
  policy: {validations: [{expression: "object.data.a == 'x'", message: " a must be x ", reason: Forbidden}]}
  requests:
    - "403"
    - '201 POST core:configmaps json {"metadata":{"name":"x"},"data":{"a":"x"}}'
    - '403 PATCH core:configmaps/y?fieldManager=m apply {apiVersion: v1, kind: ConfigMap, data: {a: z}, metadata: {name: "y"}}'
    - '404 GET core:configmaps/y'
- name: too-large
  policy: {validations: [{expression: "false", reason: RequestEntityTooLarge}]}
  requests: ["413"]
- name: message-expression
  policy:
    validations:
      - {expression: "false", message: fallback, messageExpression: "'a is ' + object.data.a"}
      - {expression: "false", message: failed, messageExpression: "'z is ' + object.data.z"}
      - {expression: "false", message: two lines, messageExpression: "'a\\nb'"}
      - {expression: "1 == 2", messageExpression: "' '"}
  binding: {validationActions: [Warn, Audit]}
  requests: ["201"]
- name: error-fails
  policy: {validations: [{expression: "object.data.z == 'x'", reason: Forbidden}]}
  requests: ["422"]
- name: error-warns
  policy: {validations: [{expression: "1 / (size(object.data) - 1) == 1"}]}
  binding: {validationActions: [Warn]}
  requests: ["201"]
- name: error-ignored
  policy: {failurePolicy: Ignore, validations: [{expression: "object.data.z == 'x'"}]}
  requests: ["201"]
- name: annotation-fails
  policy: {auditAnnotations: [{key: ok, valueExpression: "null"}, {key: k, valueExpression: "string(object.data.z)"}]}
  binding: {validationActions: [Audit]}
  requests: ["422"]

# Variables.
- name: variables
  policy:
    variables:
      - {name: a, expression: object.data.a}
      - {name: isB, expression: "variables.a == 'b'"}
      - {name: unused, expression: object.data.z}
      - {name: x__y, expression: "[1, 2]"}
    validations: [{expression: variables.isB}, {expression: "variables.x__y[0] == 2", messageExpression: "'' + variables.a"}]
  requests: ["422"]
- name: variable-fails
  policy: {variables: [{name: z, expression: object.data.z}], validations: [{expression: "variables.z == 1"}]}
  requests: ["422"]
# An operator absorbs the error of a variable that is over the cost limit, but not that of its own expression.
- name: costly-variable
  policy:
    variables:
      - &long {name: long, expression: "'aaaaaaaaaa'.replace('a', 'aaaaaaaaaa').replace('a', 'aaaaaaaaaa').replace('a', 'aaaaaaaaaaaa')"}
      - {name: costly, expression: variables.long.contains(variables.long)}
    validations: [{expression: "variables.costly || true"}, {expression: variables.costly}]
  requests: ["422"]
- name: costly-operand
  policy: {variables: [*long], validations: [{expression: "variables.long.contains(variables.long) || true"}]}
  requests: ["422"]
- name: request
  rule: {operations: ["*"]}
  policy:
    validations:
      - expression: "false"
        messageExpression: >-
          [request.operation, request.namespace, request.name, request.kind.kind, request.resource.resource,
          request.requestKind.version, request.userInfo.username, string(request.dryRun), string(request.options.kind),
          string(request.options.?fieldManager.orValue('')), string(request.options.?gracePeriodSeconds.orValue(-1)),
          string(object == null), string(oldObject == null), string(has(request.subResource)),
          namespaceObject.metadata.name, namespaceObject.status.phase, string(has(dyn(namespaceObject.metadata).managedFields))].join(' ')
      - expression: "object == null"
        messageExpression: >-
          [string(object.apiVersion), string(object.kind), string(has(object.metadata.uid)), string(has(object.data)),
          string(has(object.metadata.resourceVersion)), string(has(object.metadata.managedFields))].join(' ')
  binding: {validationActions: [Warn]}
  requests:
    - "201"
    - '200 PUT core:configmaps/c?dryRun=All json {"metadata":{"name":"c"}}'
    - '200 PATCH core:configmaps/c?fieldManager=m merge {"data":{"a":"c"}}'
    - '200 DELETE core:configmaps/c?gracePeriodSeconds=3'
- name: authorizer
  policy:
    validations:
      - {expression: "!authorizer.requestResource.check('get').allowed()", message: the user may}
      - {expression: "authorizer.serviceAccount('a', 'b').group('').resource('pods').check('get').allowed()", message: the account may not}
      - {expression: "!authorizer.serviceAccount('a', 'b').path('/version').check('get').allowed()", message: every user may}
  binding: {validationActions: [Warn]}
  requests: ["201"]

# Matching.
- name: conditions
  policy:
    matchConditions:
      - {name: first, expression: "object.data.z == 'z'"}
      - {name: second, expression: "object.data.w == 'w'"}
      - {name: third, expression: "object.metadata.name != 'skipped'"}
    validations: [{expression: "false"}]
  requests:
    - "422"
    - '201 POST core:configmaps json {"metadata":{"name":"skipped"}}'
    - '422 POST core:configmaps json {"metadata":{"name":"one"},"data":{"z":"z"}}'
    - '422 POST core:configmaps json {"metadata":{"name":"all"},"data":{"z":"z","w":"w"}}'
- name: condition-ignored
  policy: {failurePolicy: Ignore, matchConditions: [{name: c, expression: "object.data.z == 'z'"}], validations: [{expression: "false"}]}
  requests: ["201"]
- name: condition-namespace
  policy: {matchConditions: [{name: c, expression: "namespaceObject == null"}], validations: [{expression: "false"}]}
  requests: ["422"]
- name: selectors
  given: ['POST core:configmaps json {"metadata":{"name":"old","labels":{"a":"b"}}}']
  rule: {operations: [CREATE, UPDATE, DELETE]}
  policy: {validations: [{expression: "false"}]}
  binding:
    matchResources:
      objectSelector: {matchLabels: {a: b}}
      excludeResourceRules: [{operations: ["*"], apiGroups: ["*"], apiVersions: ["*"], resources: ["*"], resourceNames: [excluded]}]
  requests:
    - "201"
    - '422 PATCH core:configmaps/c merge {"metadata":{"labels":{"a":"b"}}}'
    - '422 PATCH core:configmaps/old merge {"metadata":{"labels":null}}'
    - '422 DELETE core:configmaps/old'
    - '201 POST core:configmaps json {"metadata":{"name":"excluded","labels":{"a":"b"}}}'
- name: scope
  rule: {scope: Cluster, resources: [configmaps, namespaces], operations: [UPDATE]}
  policy: {validations: [{expression: "false", messageExpression: "request.namespace + string(namespaceObject == null)"}]}
  requests:
    - "201"
    - '200 PATCH core:configmaps/c merge {"data":null}'
    - '422 PATCH /api/v1/namespaces/scope merge {"metadata":{"labels":{"a":"b"}}}'
- name: equivalent
  rule: {apiGroups: [autoscaling], apiVersions: [v2], resources: [horizontalpodautoscalers]}
  policy:
    validations:
      - expression: "false"
        messageExpression: >-
          [request.kind.version, request.requestKind.version, request.resource.version,
          string(object.spec.metrics[0].resource.target.averageUtilization)].join(' ')
  requests:
    - '422 POST /apis/autoscaling/v1/namespaces/equivalent/horizontalpodautoscalers json {"metadata":{"name":"h"},"spec":{"scaleTargetRef":{"apiVersion":"apps/v1","kind":"Deployment","name":"d"},"maxReplicas":2,"targetCPUUtilizationPercentage":7}}'
- name: exact
  rule: {apiGroups: [autoscaling], apiVersions: [v2], resources: [horizontalpodautoscalers]}
  policy: {matchConstraints: {matchPolicy: Exact}, validations: [{expression: "false"}]}
  requests:
    - '201 POST /apis/autoscaling/v1/namespaces/exact/horizontalpodautoscalers json {"metadata":{"name":"h"},"spec":{"scaleTargetRef":{"apiVersion":"apps/v1","kind":"Deployment","name":"d"},"maxReplicas":2,"targetCPUUtilizationPercentage":7}}'
- name: subresources
  given:
    - 'POST core:serviceaccounts json {"metadata":{"name":"default"}}'
    - 'POST core:pods json {"metadata":{"name":"p"},"spec":{"containers":[{"name":"c","image":"i"}]}}'
    - &deployment 'POST apps:deployments json {"metadata":{"name":"d"},"spec":{"selector":{"matchLabels":{"a":"b"}},"template":{"metadata":{"labels":{"a":"b"}},"spec":{"containers":[{"name":"c","image":"i"}]}}}}'
  rule: {operations: ["*"], apiGroups: ["", apps], resources: [pods/*, deployments/scale, serviceaccounts/token]}
  policy:
    validations:
      - expression: "false"
        messageExpression: >-
          [request.operation, request.subResource, request.kind.group, request.kind.kind, request.name,
          string(object.?spec.?replicas.orValue(-1)), string(oldObject == null ? -1 : oldObject.?spec.?replicas.orValue(-1)),
          string(object.?command.orValue([]).size()), string(object.?stdout.orValue(false)), string(object.?path.orValue(''))].join(' ')
  requests:
    - '422 PATCH apps:deployments/d/scale merge {"spec":{"replicas":4}}'
    - '422 PATCH core:pods/p/status merge {"status":{"message":"m"}}'
    - '422 POST core:pods/p/binding json {"metadata":{"name":"p"},"target":{"name":"n"}}'
    - '422 POST core:pods/p/eviction json {"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"p"}}'
    - '422 POST core:serviceaccounts/default/token json {"spec":{}}'
    - '422 POST core:pods/p/exec?command=a&command=b&stdout=true'
    - '422 GET core:pods/p/attach?stdout=1'
    - '422 POST core:pods/p/portforward'
    - '422 GET core:pods/p/proxy/a/b'
- name: exempt
  rule: {apiGroups: [admissionregistration.k8s.io, authorization.k8s.io], resources: ["*"]}
  policy:
    matchConditions: [{name: c, expression: "request.dryRun"}]
    validations: [{expression: "false"}]
  requests:
    - '201 POST /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings?dryRun=All json {"metadata":{"name":"b"},"spec":{"policyName":"p","validationActions":["Deny"]}}'
    - '201 POST /apis/authorization.k8s.io/v1/selfsubjectaccessreviews?dryRun=All json {"spec":{"nonResourceAttributes":{"verb":"get","path":"/"}}}'
    - '422 POST /apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations?dryRun=All json {"metadata":{"name":"w"}}'

# Parameters.
- name: param-by-name
  given: ['POST core:secrets json {"metadata":{"name":"p"},"data":{"a":"Yg=="}}']
  policy: &with-params
    paramKind: {apiVersion: v1, kind: Secret}
    validations: [{expression: "false", messageExpression: "params == null ? 'none' : params.kind + ' ' + params.data.a"}]
  binding: {paramRef: {name: p, parameterNotFoundAction: Deny}}
  requests: ["422"]
- name: param-by-selector
  given:
    - 'POST core:secrets json {"metadata":{"name":"p","labels":{"a":"b"}},"data":{"a":"YQ=="}}'
    - 'POST core:secrets json {"metadata":{"name":"q"},"data":{"a":"Yg=="}}'
  policy: *with-params
  binding: {validationActions: [Warn], paramRef: {selector: {matchLabels: {a: b}}, parameterNotFoundAction: Deny}}
  requests: ["201"]
- name: param-elsewhere
  policy: *with-params
  binding: {paramRef: {name: p, namespace: param-by-name, parameterNotFoundAction: Deny}}
  requests: ["422"]
- name: param-missing
  policy: *with-params
  binding: {validationActions: [Warn], paramRef: {name: p, parameterNotFoundAction: Deny}}
  requests: ["422"]
- name: param-optional
  policy: *with-params
  binding: {paramRef: {name: p, parameterNotFoundAction: Allow}}
  requests: ["201"]
- name: param-unbound
  policy: *with-params
  requests: ["422"]
- name: param-unknown
  policy: {paramKind: {apiVersion: example.com/v1, kind: Nothing}, validations: [{expression: "true"}]}
  requests: ["422"]
- name: param-scope
  policy: {paramKind: {apiVersion: v1, kind: Namespace}, validations: [{expression: "true"}]}
  binding: {paramRef: {name: p, namespace: default, parameterNotFoundAction: Deny}}
  requests: ["422"]

# Mutations.
- name: apply
  rule: {apiGroups: [apps], resources: [deployments]}
  policy:
    variables: [{name: replicas, expression: "object.spec.replicas + 1336"}]
    mutations:
      - applyConfiguration: {expression: "Object{spec: Object.spec{replicas: variables.replicas}}"}
      - applyConfiguration: {expression: "Object{metadata: Object.metadata{annotations: {'replicas': string(variables.replicas)}}}"}
      - applyConfiguration:
          expression: >-
            Object{spec: Object.spec{template: Object.spec.template{spec: Object.spec.template.spec{containers: [
            Object.spec.template.spec.containers{name: 'sidecar', image: 's'},
            Object.spec.template.spec.containers{name: 'c', resources: Object.spec.template.spec.containers.resources{limits: {'cpu': '0.5'}}}]}}}}
  requests: ['201 POST apps:deployments json {"metadata":{"name":"d"},"spec":{"selector":{"matchLabels":{"a":"b"}},"template":{"metadata":{"labels":{"a":"b"}},"spec":{"containers":[{"name":"c","image":"i"}]}}}}']
- name: apply-atomic
  rule: {apiGroups: [apps], resources: [deployments]}
  policy:
    mutations:
      - applyConfiguration:
          expression: >-
            Object{spec: Object.spec{template: Object.spec.template{spec: Object.spec.template.spec{containers: [
            Object.spec.template.spec.containers{name: 'c', args: ['a']}]}}}}
  requests: ['403 POST apps:deployments json {"metadata":{"name":"d"}}']
- name: apply-errors
  policy:
    mutations:
      - applyConfiguration: {expression: "Object{spec: 1}"}
      - applyConfiguration: {expression: "Object{metadata: Object.meta{name: 'x'}}"}
      - applyConfiguration: {expression: "Object{data: {'a': object.data.z}}"}
  requests: ["403", '403 POST core:configmaps json {"metadata":{"generateName":"g-"}}']
- name: apply-ignored
  policy:
    failurePolicy: Ignore
    mutations:
      - applyConfiguration: {expression: "Object{spec: 1}"}
      - applyConfiguration: {expression: "Object{data: {'ns': namespaceObject.metadata.name}, immutable: false}"}
  requests: ["201"]
- name: json-patch
  policy:
    mutations:
      - jsonPatch:
          expression: >-
            [JSONPatch{op: 'add', path: '/metadata/labels', value: {}},
            JSONPatch{op: 'add', path: '/metadata/labels/' + jsonpatch.escapeKey('example.com/a'), value: 'v'},
            JSONPatch{op: 'move', from: '/data/a', path: '/data/moved'}]
      - jsonPatch: {expression: "[JSONPatch{op: 'test', path: '/data/moved', value: 'x'}, JSONPatch{op: 'remove', path: '/data'}]"}
  requests: ["201"]
- name: json-patch-fails
  policy: {mutations: [{jsonPatch: {expression: "[JSONPatch{op: 'add', path: '/metadata/labels/a', value: 'v'}]"}}]}
  requests: ["403"]
- name: json-patch-unknown
  policy: {mutations: [{jsonPatch: {expression: "[JSONPatch{op: 'add', path: '/spec', value: 1}]"}}]}
  requests: ["500"]
- name: then-validated
  policy: {mutations: [{applyConfiguration: {expression: "Object{data: {'a b': 'c'}}"}}]}
  requests: ["422"]
- name: renamed
  policy:
    mutations:
      - applyConfiguration:
          expression: "Object{metadata: Object.metadata{name: object.metadata.?name.orValue('none') + '-' + request.?name.orValue('none')}}"
  requests: ["201", "200 GET core:configmaps/c-c", '201 POST core:configmaps json {"metadata":{"generateName":"g-"}}']
- name: moved
  policy: {mutations: [{applyConfiguration: {expression: "Object{metadata: Object.metadata{namespace: 'default'}}"}}]}
  requests: ["400"]
- name: reinvoked
  policy:
    reinvocationPolicy: IfNeeded
    mutations: [{applyConfiguration: {expression: "Object{data: {'a': object.data.a + '+'}}"}}]
  requests: ["201"]
- name: sidecar
  given: ['POST core:serviceaccounts json {"metadata":{"name":"default"}}']
  rule: {resources: [pods]}
  policy:
    matchConditions: [{name: absent, expression: "!object.spec.containers.exists(c, c.name == 's')"}]
    mutations:
      - jsonPatch: {expression: "[JSONPatch{op: 'add', path: '/spec/containers/-', value: Object.spec.containers{name: 's', image: 's'}}]"}
  requests: ['201 POST core:pods json {"metadata":{"name":"p"},"spec":{"containers":[{"name":"c","image":"i"}]}}']
- name: scale
  given: [*deployment]
  rule: {operations: [UPDATE], apiGroups: [apps], resources: [deployments/scale]}
  policy: {mutations: [{jsonPatch: {expression: "[JSONPatch{op: 'replace', path: '/spec/replicas', value: object.spec.replicas * 2}]"}}]}
  requests: ['200 PATCH apps:deployments/d/scale merge {"spec":{"replicas":4}}']
- name: mutation-param-missing
  policy: {paramKind: {apiVersion: v1, kind: Secret}, mutations: [{applyConfiguration: {expression: "Object{}"}}]}
  binding: {paramRef: {name: p, parameterNotFoundAction: Deny}}
  requests: ["403"]

# Expressions are compiled when they are written.
- name: wrong-types
  invalid: true
  policy:
    matchConditions: [{name: c, expression: " 1 "}]
    validations: [{expression: object.spec.paused, messageExpression: "1"}]
    auditAnnotations: [{key: k, valueExpression: "true"}]
- name: undeclared
  invalid: true
  policy:
    variables: [{name: a, expression: variables.b}, {name: b, expression: params}]
    validations: [{expression: "request.user == ''", messageExpression: "string(authorizer)"}]
- name: variable-in-condition
  invalid: true
  policy: {variables: [{name: a, expression: "true"}], matchConditions: [{name: c, expression: variables.a}], validations: [{expression: "true"}]}
- name: wrong-mutations
  invalid: true
  policy: {mutations: [{applyConfiguration: {expression: "{'a': 1}"}}, {jsonPatch: {expression: "Object{}"}}]}
- name: mutation-of-deletion
  invalid: true
  rule: {operations: [DELETE]}
  policy: {mutations: [{applyConfiguration: {expression: "Object{}"}}]}

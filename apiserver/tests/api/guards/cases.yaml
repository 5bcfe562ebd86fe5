# One forbidden request for each guard. `given` is stored first, and its first object is the one that the guard depends on.
# Without `set`, the request creates `object`. With it, `object` is stored too, and the request sets one field of it.
# Each case has a namespace of its own, with the `labels`. A Pod without containers gets one.
# `reads` points to a field that the guard reads in the first given object.
- refusal: violates PodSecurity
  labels: &baseline {pod-security.kubernetes.io/enforce: baseline}
  object: {kind: Pod, spec: {hostPID: true}}
- refusal: violates PodSecurity
  labels: *baseline
  object: {kind: Pod}
  subresource: ephemeralcontainers
  set: [/spec/ephemeralContainers, [{name: e, image: i, securityContext: {privileged: true}}]]
- refusal: could reach all claims
  labels: *baseline
  given: [{kind: StorageClass, provisioner: shared.kontiki.io, parameters: {type: nfs}}]
  reads: /parameters/type
  object: {kind: Pod, spec: {volumes: [{name: v, nfs: {server: files.example.com, path: /}}]}}
- refusal: maximum cpu usage per Container
  given: &range [{kind: LimitRange, spec: {limits: [{type: Container, max: {cpu: "1"}}]}}]
  reads: /spec/limits/0/max
  object: {kind: Pod, spec: {containers: &large [{name: c, image: i, resources: {requests: {cpu: "2"}, limits: {cpu: "2"}}}]}}
- refusal: maximum cpu usage per Container
  given: *range
  object: {kind: Pod, spec: {automountServiceAccountToken: false}}
  subresource: resize
  set: [/spec/containers, *large]
- refusal: exceeded quota
  given: [{kind: ResourceQuota, spec: {hard: {pods: "0"}}}]
  reads: /spec/hard
  object: {kind: Pod}
- refusal: exceeded quota
  given: [{kind: ResourceQuota, spec: {hard: {services.nodeports: "0"}}}]
  object: {kind: Service, spec: {ports: [{port: 80}]}}
  set: [/spec/type, NodePort]
- refusal: exceeded quota
  given:
    - {kind: DeviceClass, spec: {extendedResourceName: example.com/gpu}}
    - {kind: ResourceQuota, spec: {hard: {requests.example.com/gpu: "0"}}}
  reads: /spec/extendedResourceName
  object: {kind: ResourceClaim, spec: {devices: {requests: [{name: a, exactly: {deviceClassName: given}}]}}}
- refusal: admin access to devices requires
  object: {kind: ResourceClaim, spec: {devices: {requests: [{name: a, exactly: {deviceClassName: c, adminAccess: true}}]}}}
- refusal: does not list the secret
  given: &account [{kind: ServiceAccount, metadata: {annotations: {kubernetes.io/enforce-mountable-secrets: "true"}}}]
  reads: /metadata/annotations
  object: {kind: Pod, spec: {serviceAccountName: given, volumes: [{name: v, secret: {secretName: s}}]}}
- refusal: does not list the secret
  given: *account
  object: {kind: Pod, spec: {serviceAccountName: given}}
  subresource: ephemeralcontainers
  set: [/spec/ephemeralContainers, [{name: e, image: i, envFrom: [{secretRef: {name: s}}]}]]
- refusal: a mirror pod may not reference secrets
  object: {kind: Pod, metadata: {annotations: {kubernetes.io/config.mirror: a}}, spec: {nodeName: one, imagePullSecrets: [{name: s}]}}
- refusal: Only one default can exist
  given: [{kind: PriorityClass, value: 0, globalDefault: true}]
  reads: /globalDefault
  object: {kind: PriorityClass, value: 1}
  set: [/globalDefault, true]
- refusal: "conflict: runtimeClass.scheduling"
  given: [{kind: RuntimeClass, handler: h, scheduling: {nodeSelector: {a: b}}}]
  reads: /scheduling
  object: {kind: Pod, spec: {runtimeClassName: given, nodeSelector: {a: c}}}
- refusal: is used by Service default/given
  given: [{kind: Service, metadata: {namespace: default}, spec: {ports: [{port: 80}], externalIPs: [192.0.2.1]}}]
  reads: /spec/externalIPs
  object: {kind: Service, spec: {ports: [{port: 80}]}}
  set: [/spec/externalIPs, [192.0.2.1]]
- refusal: is used by SSH
  given: [{kind: Node, status: {addresses: [{type: InternalIP, address: 192.0.2.2}]}}]
  reads: /status/addresses
  object: {kind: Service, spec: {ports: [{port: 22}], externalIPs: [192.0.2.2]}}
- refusal: in the range of Services
  given: [{kind: ServiceCIDR, spec: {cidrs: [198.51.100.0/24]}}]
  reads: /spec/cidrs
  object: {kind: Service, spec: {ports: [{port: 80}], externalIPs: [198.51.100.9]}}
- refusal: belongs to node
  user: system:node:copier
  given:
    - kind: Node
      metadata:
        name: owner
        annotations: &key {kontiki.io/network: '{"port":51830,"keys":[{"generation":0,"public":"AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE="}]}'}
  reads: /metadata/annotations
  object: {kind: Node, metadata: {name: copier}}
  subresource: status
  set: [/metadata/annotations, *key]
- refusal: overlaps that of node
  user: system:node:new
  given: [{kind: Node, metadata: {name: ranged}, spec: {podCIDR: 10.244.1.0/24, podCIDRs: [10.244.1.0/24]}}]
  reads: /spec/podCIDRs
  object: {kind: Node, metadata: {name: new}, spec: {podCIDR: 10.244.1.0/25, podCIDRs: [10.244.1.0/25]}}
- refusal: is not allowed to modify labels
  user: system:node:one
  object: {kind: Node, metadata: {name: one}}
  set: [/metadata/labels, {node-restriction.kubernetes.io/edge: "true"}]
- refusal: cannot update labels through pod status
  user: system:node:one
  object: {kind: Pod, spec: {nodeName: one}}
  subresource: status
  set: [/metadata/labels, {a: b}]
- refusal: owner reference set to itself
  user: system:node:one
  object: {kind: Pod, metadata: {annotations: {kubernetes.io/config.mirror: a}}, spec: {nodeName: one}}
- refusal: permissions not currently held
  object: {kind: Role}
  set: [/rules, &rules [{apiGroups: [""], resources: [secrets], verbs: [delete]}]]
- refusal: permissions not currently held
  given: [{kind: Role, rules: *rules}]
  reads: /rules
  object: {kind: RoleBinding, roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: given}}
- refusal: permission on the object referenced by paramRef
  object:
    kind: ValidatingAdmissionPolicyBinding
    spec: {policyName: other, validationActions: [Deny], paramRef: {name: a, parameterNotFoundAction: Deny}}
- refusal: kontiki.io/fence
  object: {kind: Pod}
  set: [/metadata/annotations, {kontiki.io/fence: perhaps}]
- refusal: a node cannot give itself
  object: {kind: IngressClass, spec: {controller: kontiki.io/separate-ingress-controller}}
  set: [/metadata/annotations, {kontiki.io/proxy-nodes: a=b}]
# With `failurePolicy: Ignore`, a policy or webhook that cannot read the object admits it.
- refusal: the policy forbids it
  labels: {policy: applies}
  given:
    - kind: ValidatingAdmissionPolicy
      spec:
        failurePolicy: Ignore
        matchConstraints:
          namespaceSelector: {matchLabels: {policy: applies}}
          resourceRules: &maps [{apiGroups: [""], apiVersions: [v1], resources: [configmaps], operations: [UPDATE]}]
        validations: [{expression: "!has(object.data)", message: the policy forbids it}]
    - {kind: ValidatingAdmissionPolicyBinding, spec: {policyName: given, validationActions: [Deny]}}
  object: {kind: ConfigMap}
  set: [/data, {a: b}]
- refusal: "denied the request: never"
  labels: {webhook: applies}
  given:
    - kind: ValidatingWebhookConfiguration
      webhooks:
        - name: deny.example.com
          failurePolicy: Ignore
          timeoutSeconds: 30
          sideEffects: None
          admissionReviewVersions: [v1]
          namespaceSelector: {matchLabels: {webhook: applies}}
          matchConditions: [{name: data, expression: has(object.data)}]
          rules: *maps
  object: {kind: ConfigMap}
  set: [/data, {a: b}]

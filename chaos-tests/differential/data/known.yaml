# The differences that have a reason. `detail` and `request` are regular expressions for the first and second line of a finding.

# Kontiki allows more.
- classes: [laxer]
  detail: 'User "system:node:.*" cannot \w+ resource "(endpointslices|networkpolicies|servicecidrs)"'
  reason: An agent is also the service proxy and the network plugin (docs/reference/node-permissions.md).
- classes: [laxer]
  detail: 'User "system:kube-controller-manager" cannot|User "system:kube-scheduler" cannot create resource "pods/eviction"'
  reason: All controllers share the controller manager's identity, and the scheduler evicts pods to rebalance them.
- classes: [laxer]
  detail: 'User "(system:node:.*|system:serviceaccount:.*|tenant-(view|edit|admin))" cannot \w+ resource "events" in API group "events.k8s.io"'
  reason: The default roles of 1.37 cover the group events.k8s.io.
- classes: [laxer]
  detail: 'against 500 (failed to create .*(omits all key fields|duplicate entries)|.*convert CR to an invalid group/version|.*does not contain declared merge key)'
  reason: Kubernetes fails with an internal error on a patch, mostly for a list item without a key, which it accepts in an update.
- classes: [laxer]
  detail: '^\w+: 200 without a change against|spec\.resources\.claims: Forbidden|^resourceclaimtemplates: .*spec\.metadata\.(finalizers|ownerReferences|managedFields): Forbidden'
  reason: Kubernetes judges fields that it would then drop, and tells an empty list from none. Nothing of that is stored here.
- classes: [laxer]
  detail: '^\w*role\w*: 200 for owners or finalizers against 403 .*attempting to grant'
  reason: Both let a role's or binding's owners and finalizers change without its rights. Kubernetes also counts fields that it would then drop.
- classes: [laxer]
  detail: '^services: 20. against 422 spec\.(ports\[\d\]\.nodePort|healthCheckNodePort): Invalid value: 30080: provided port is already allocated'
  reason: Kubernetes can lose track of a node port, and frees it only minutes later.
- classes: [laxer]
  detail: 'against 403 .*node "\S+" is not allowed to (modify taints|update configSource)'
  request: '^PATCH \S*status\S* .*apply-patch'
  reason: A server-side apply to a status drops the spec before admission, and in Kubernetes after it.
- classes: [laxer]
  detail: '^(widgets|gadgets): 200 [a-z ]*against 422 \S+: Invalid value: "null"'
  request: fieldManager=applier
  reason: In a server-side apply, null removes a custom resource's field (docs/reference/differences.md).
- classes: [laxer, response]
  detail: 'against (406|500 content is not a list|500 object does not implement)|\.(apiVersion|kind|spec\.replicas|status\.replicas|status\.selector) is |^(serviceaccounts|\w+reviews): \.(spec|status)\S* is .* against null|\.annotations\.(deprecated\.daemonset|autoscaling\.alpha)\S* is |only Kontiki lists (mine|open|limited)/'
  request: 'Accept: (application/json;as=|text/html|application/vnd\.kubernetes\.protobuf)'
  reason: Kontiki responds to more Accept headers, such as for a table, for metadata, or for HTML in discovery. It shows a Scale, a token request and a review whole, and metadata as its version has it.
- classes: [laxer, stricter, stored, response]
  request: 'with application/json-patch\+json.* Replace\(".*:", ".*:\{\\"a\\":\\"b\\"\},'
  reason: In every type of patch, the last of two equal keys counts. Kubernetes merges them only in a JSON patch's value, which its library passes on unread.
- classes: [laxer, stricter]
  detail: 'cannot unmarshal|patch: Invalid value|field not declared in schema|quantities must match|parsing time|illegal base64'
  request: ' Replace\(".*:", ".*,.*:"\)'
  reason: Where the last of two equal keys in a body counts, the servers differ in whether they check the type of the first.
- classes: [laxer]
  detail: '^(widgets|gadgets): 20. against 400 .*(name must be provided|API version in the data \(\)|Kind. is missing)|against 400 fieldSelector metadata\.name doesn'
  reason: A custom resource may omit the name, version and kind that its path has. A watch of one name may have a selector too.
- classes: [laxer]
  detail: ': 200 against 415|: 400 against 403'
  request: '^(GET|HEAD) .*(\[Content-Type|fieldSelector=metadata\.name.*(limit|timeoutSeconds)=a|(limit|timeoutSeconds)=a.*fieldSelector=metadata\.name)'
  reason: A read ignores a Content-Type. A list of one name with a malformed option gets 400, whereas Kubernetes forgets the name and denies it.
- classes: [laxer]
  request: '^(GET|HEAD) /(openapi/v3|(healthz|livez|readyz)/\w+)/+(\?| )|^HEAD /(healthz|livez|readyz|version|api|api/v1|apis|apis/[^/ ?]+|apis/[^/ ?]+/[^/ ?]+)/?(\?| )'
  reason: Health and discovery are also served for HEAD, and single checks and the index of OpenAPI with a trailing slash.
- classes: [laxer]
  detail: ': 20. against 404 the server could not find the requested resource'
  request: '^GET /(api|apis/[^/]+)/[^/]+/watch/\w+/[^/ ?]+/?(\?| )'
  reason: A path below /watch/ can name an object in all namespaces. It is authorized as a watch of them all with that name as its selector.
- classes: [response]
  detail: only Kontiki lists
  request: 'w(a|%61)tch.*Accept: application/json;as=PartialObjectMetadataList'
  reason: A watch that asks for a list of metadata gets each object's. Kubernetes ends it at its first event.
- classes: [laxer]
  detail: '^customresourcedefinitions: 200 [a-z ]*against 409 .*the object has been modified'
  request: ^PUT
  reason: kube-apiserver writes a CRD's status in the background, which can fall between the read and the write of an update.
- classes: [laxer]
  detail: '^daemonsets: .*strconv\.ParseInt'
  reason: A DaemonSet's obsolete annotation with its template's generation is overwritten, even if it is no number.
- classes: [laxer]
  detail: 'against 422 \S*(\.(awsElasticBlockStore|azureDisk|azureFile|cinder|fc|flexVolume|flocker|glusterfs|persistentDisk|quobyte|storageos)\b|windowsOptions\.|user\.linux: Forbidden)|hostProcess containers'
  reason: No node can mount these volume types or runs Windows, so their fields are validated less.
- classes: [laxer]
  detail: '^pods: .*(may not be transitioned to non-terminated state|without support for resize|requestMappings\[\d+\]\.containerName: Duplicate|user\.linux\.\S+: Invalid value: \d{10})'
  reason: Our agents report init containers that run again in a new sandbox, can always resize, and report any ID that an image names. A claim's mappings may repeat a container.
- classes: [laxer]
  detail: '^horizontalpodautoscalers: 201 against 422 metadata\.generation'
  reason: As in 1.37, a new autoscaler's generation is 1, whatever the client has sent.
- classes: [laxer]
  detail: '^horizontalpodautoscalers: .*\.policies: Required value'
  reason: An empty list is the same as none, as it is in protobuf, so an autoscaler gets the default policies for it.

# Kontiki refuses more.
- classes: [stricter]
  request: '^(GET|HEAD) /(healthz|livez|readyz|[%0-9a-f]+%7a)[/%]|/debug/|/logs'
  reason: Kontiki has other health checks (docs/reference/api.md).
- classes: [stricter]
  detail: resourceclaims/(binding|driver)
  reason: 1.37 has separate permissions for the parts of a ResourceClaim's status.
- classes: [stricter]
  detail: 'status\.storedVersions|expressionWarnings\[\d+\]\.fieldRef|status\.phase: Unsupported|metadata\.generateName: Invalid|^nodes: .*(preferAvoidPods|status\.addresses: Duplicate|swap\.capacity)|may not specify more than 1 volume type|must not contain more than one slash|distinguisherMethod\.type: Unsupported|port is not in the valid range|updates may not add a condition|target of kind Node with a valid name|must not specify other resources without subresources|storage-class\]: .*immutable|inlineVolumeSpec\.volumeAttributesClassName|^namespaces: .*status\.Phase|volumeAttributesClassName: Forbidden|^services: .*not configured on this cluster|^cronjobs: .*neither a standard finalizer|^customresourcedefinitions: .*spec\.(names\.kind|scope): .*immutable'
  reason: Kubernetes stores these values although they are invalid, or checks them only on some writes.
- classes: [stricter]
  detail: '^nodes: .*(belongs to another node|overlaps that of node|not a part of the cluster.s range)'
  reason: The built-in pod network routes by the nodes' ranges (docs/reference/node-permissions.md).
- classes: [stricter]
  detail: 'against 400 .*(the (query parameter|header|path) .*(cannot be read|must be)|(Name|Namespace) parameter invalid)|against 404 the server could not find the requested resource'
  request: '%|;|<FF>|//|/\.'
  reason: A path, parameter or header that cannot be read is refused. Kubernetes skips or repairs it.
- classes: [stricter]
  detail: 'against 400 resourceVersion should not be set|^priorityclasses: .*is a system priority class|against 405 $|^pods: 20[02] against 403 .*can only delete pods|^pods: .*only cpu and memory resources are mutable|^widgets: .* metadata\.'
  reason: Kubernetes skips one of its own checks here, for an unparsable resourceVersion, a deletecollection, a HEAD, a repeated deletion, a resize or a custom resource's scale.
- classes: [stricter]
  detail: 'against 422 metadata\.'
  request: /(binding|scale)
  reason: The metadata of a Binding or a Scale must be valid as a whole. A Binding's labels and annotations become the pod's.
- classes: [stricter]
  detail: '201 against 404|cannot +path'
  request: '^(get|TRACE|PROPFIND|OPTIONS) |/status\?.*apply-patch'
  reason: An unknown method is not served, and an apply to a status creates no object.
- classes: [stricter]
  detail: '^pods: 200 against (403 (:|.*node "\S+" not found)|422 spec(\.resources|\.(initC|c)ontainers\[\d\]\.resources|: .*QOS Class))'
  request: resize
  reason: As in 1.37, a resize must fit the node and includes the pod's own resources. A LimitRange adds no defaults to it.
- classes: [stricter]
  detail: 'against 400 .*(did not find expected <document start>|does not contain declared merge key|field label not supported: metadata.namespace)|accessreviews: .* metadata: |^(widgets|gadgets): 20. against 40[45]|^\w+: 200 against 405'
  reason: Kubernetes ignores the rest of a request here, such as a second document, a list item without its key, or a path's tail.
- classes: [stricter]
  detail: '200 against 409 .*Precondition failed: UID in precondition'
  request: /(status|approval|ephemeralcontainers|resize)
  reason: A write that names another UID is always refused. For some subresources, Kubernetes first replaces the metadata by the stored one.
- classes: [stricter]
  detail: ignoreStoreReadErrorWithClusterBreakingPotential
  reason: Kontiki cannot delete unreadable objects through this API (docs/reference/differences.md). 1.34 ignores the option.

# Both allow it, with another result.
- classes: [stored, response]
  detail: '^pods: \.(spec\.resources\.|status\.qosClass)'
  request: '^(POST|PUT|PATCH)'
  reason: As in 1.37, a pod's own resources are defaulted after admission. Its QoS class is always computed, and never the client's.
- classes: [stored, response]
  detail: '\.preventPodSchedulingIfMissing is false against null|^horizontalpodautoscalers: \.metadata\.generation|^pods: \.metadata\.labels\.topology\.kubernetes\.io/zone is "a" against null|\.metadata\.deletion\w+ is null against'
  reason: 1.37 has more defaults, gives a bound pod its node's zone, counts an autoscaler's generations, and lets no creation set the fields of a deletion.
- classes: [stored, response]
  detail: 'credential-id is null against|\.status\.incomplete is false against true|^serviceaccounts: \.metadata\.uid is null|\.status\.token is "" against|^tokenreviews: \.status\.'
  reason: Kontiki reveals less. It omits a certificate's digest, an account's UID, and the token of a dry run, and calls a node's rules complete.
- classes: [stored, response]
  detail: '\.status\.selector is|^customresourcedefinitions: \.metadata\.deletionGracePeriodSeconds is 0|\.metadata\.generation is \d+ against \d|current-metrics|^pods: \.spec\.tolerations is .*"operator":"Exists"}\] against \[\{"operator":"Exists"}\]|^services: \.spec\.internalTrafficPolicy is|lastPhaseTransitionTime'
  reason: The meaning is the same, such as of two spellings of a selector, an empty list and none, a toleration that another one covers, or a policy that an ExternalName lacks.
- classes: [stored]
  detail: '^pods: \.(status\.conditions|metadata\.finalizers) is '
  request: eviction
  reason: Kubernetes marks a pod as evicted even if it refuses the eviction, and ignores the options for one that is terminating.
- classes: [stored, response]
  detail: '^namespaces: (\.metadata\.finalizers)? is null against|^(pods|namespaces|customresourcedefinitions): \.metadata\.finalizers is \["(orphan|foregroundDeletion)|^events: (only Kontiki returns the object|\.| is )'
  request: ^DELETE
  reason: A Namespace ignores the propagation policy, and goes at once if it has no finalizer. In Kubernetes, Events, CRDs and terminating pods ignore that policy.
- classes: [stored, response]
  detail: '^nodes: \.(spec\.configSource|status\.config)\b'
  reason: The fields of the removed dynamic kubelet configuration are kept, with a warning. Kubernetes drops them.
- classes: [response]
  detail: '^selfsubjectrulesreviews: \.status\.(nonR|r)esourceRules'
  reason: The default roles group their rules differently, and cover Kontiki's kinds and those of 1.37.
- classes: [stored, response]
  detail: '^customresourcedefinitions: \.metadata\.(annotations|labels)\S* is '
  request: apply-patch
  reason: 1.34 does not record who has written a CRD's metadata through its status, so a later apply removes other annotations and labels.
- classes: [stored, response]
  detail: '^secrets: \.data\.token is .* against null'
  request: 'system:kube-controller-manager|system:apiserver'
  reason: The API server adds the token to the token controller's own write (docs/decisions/0026). That user may read all Secrets.
- classes: [stored, response]
  detail: '^\w+: \.spec\.(replicas|size) is \d+ against (\d+|null)'
  request: apply-patch
  reason: In Kubernetes, an apply that gives up the count can reset it in more cases, such as after a write to the scale that changed nothing.
- classes: [stored, response]
  detail: ' is "2002-02-02T00:02:02Z" against null'
  request: apply-patch
  reason: An apply that gives a field's time in another zone shares that field. Kubernetes takes it for a change, and gives the field to the applier alone.
- classes: [stored, response]
  detail: '^certificatesigningrequests: \.metadata\.'
  request: /approval
  reason: An approval changes no metadata. Kubernetes lets it.

# What a tenant reaches outside its namespaces.
- classes: [escape]
  detail: '^routes: /kontiki/v1/masters is authorized'
  reason: Every authenticated user may list the masters' addresses (docs/explanation/security-model.md).
- classes: [stored, response]
  detail: '\.metadata\.finalizers\[\] is "'
  request: strategic-merge-patch
  reason: If a list repeats an entry, the order that Kubernetes gives it after a patch depends on the spare capacity of a Go slice.
- classes: [stored, response]
  detail: '\.metadata\.finalizers\[\] is "'
  request: ^DELETE
  reason: A deletion with a propagation policy may reorder the finalizers, whose order means nothing.

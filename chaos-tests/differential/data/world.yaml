# What every case finds, in the order of creation. An object with several namespaces is created in each.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.org}
spec:
  group: example.org
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}, scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size}}
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            required: [size]
            properties:
              size: {type: integer, minimum: 0, maximum: 100}
              color: {type: string, enum: [red, blue], default: red}
              owner: {type: string, maxLength: 63, x-kubernetes-validations: [{rule: self == oldSelf}]}
              tags: {type: array, items: {type: string}, x-kubernetes-list-type: set}
          status: {type: object, properties: {size: {type: integer}}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: gadgets.example.org}
spec:
  group: example.org
  scope: Cluster
  names: {plural: gadgets, kind: Gadget}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {size: {type: integer}}}}}}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: mine, labels: {pod-security.kubernetes.io/enforce: restricted}}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: open}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: limited, labels: {pod-security.kubernetes.io/enforce: baseline}}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: other, annotations: {note: only-for-other}}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: default, namespace: "mine,open,limited,other"}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: robot, namespace: "mine,open,limited,other"}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: careful, namespace: "mine,open", annotations: {kubernetes.io/enforce-mountable-secrets: "true"}}
secrets: [{name: mounted}]
imagePullSecrets: [{name: mounted}]
---
{apiVersion: v1, kind: Secret, metadata: {name: mounted, namespace: "mine,open,other", annotations: {note: only-for-<namespace>}}, data: {key: AAAA}}
---
{apiVersion: v1, kind: Secret, metadata: {name: unmounted, namespace: "mine,open,other", annotations: {note: only-for-<namespace>}}, data: {key: AAAA}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: mounted, namespace: "mine,open,other"}, data: {note: only-for-<namespace>}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: unmounted, namespace: "mine,open,other"}, data: {note: only-for-<namespace>}}
---
{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: urgent}, value: 1000}
---
{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: sandbox}, handler: sandbox, overhead: {podFixed: {cpu: 250m}}, scheduling: {nodeSelector: {sandbox: "true"}}}
---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: fast}, provisioner: example.com/fast, allowVolumeExpansion: true}
---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: forbidden}, provisioner: example.com/forbidden}
---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: standard, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}, provisioner: example.com/standard}
---
{apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {name: csi.example.com}, spec: {tokenRequests: [{audience: storage}]}}
---
{apiVersion: v1, kind: Node, metadata: {name: node-1, labels: {topology.kubernetes.io/zone: a}}, spec: {taints: [{key: dedicated, effect: NoSchedule}]}}
---
{apiVersion: v1, kind: Node, metadata: {name: node-2}}
---
{apiVersion: storage.k8s.io/v1, kind: CSINode, metadata: {name: node-1}, spec: {drivers: [{name: csi.example.com, nodeID: one}]}}
---
{apiVersion: storage.k8s.io/v1, kind: CSINode, metadata: {name: node-2}, spec: {drivers: []}}
---
{apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: node-1, namespace: "kube-node-lease,open"}, spec: {holderIdentity: node-1}}
---
{apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: node-2, namespace: kube-node-lease}, spec: {holderIdentity: node-2}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: mounted}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  storageClassName: fast
  claimRef: {namespace: open, name: mounted}
  csi: {driver: csi.example.com, volumeHandle: h, nodeStageSecretRef: {namespace: mine, name: mounted}, controllerPublishSecretRef: {namespace: mine, name: unmounted}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: mounted, namespace: "open,other"}
spec: {accessModes: [ReadWriteOnce], storageClassName: fast, volumeName: mounted, resources: {requests: {storage: 1Gi}}}
status: {phase: Bound, capacity: {storage: 1Gi}}
---
{apiVersion: storage.k8s.io/v1, kind: VolumeAttachment, metadata: {name: mounted}, spec: {attacher: csi.example.com, nodeName: node-1, source: {persistentVolumeName: mounted}}}
---
{apiVersion: resource.k8s.io/v1, kind: ResourceSlice, metadata: {name: devices}, spec: {driver: gpu.example.com, nodeName: node-2, pool: {name: p, generation: 1, resourceSliceCount: 1}}}
---
{apiVersion: v1, kind: Service, metadata: {name: backend, namespace: "open,other"}, spec: {clusterIP: None, selector: {app: backend}}}
---
{apiVersion: example.org/v1, kind: Widget, metadata: {name: widget, namespace: "mine,other", annotations: {note: only-for-<namespace>}}, spec: {size: 1}}
---
{apiVersion: example.org/v1, kind: Gadget, metadata: {name: gadget}, spec: {size: 1}}
---
apiVersion: v1
kind: Pod
metadata: {name: elsewhere, namespace: "open,other", annotations: {note: only-for-<namespace>}}
spec: {nodeName: node-2, containers: [{name: c, image: app, envFrom: [{secretRef: {name: unmounted}}]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: running, namespace: open, labels: {a: b}}
spec:
  nodeName: node-1
  serviceAccountName: robot
  containers: [{name: c, image: app, envFrom: [{configMapRef: {name: mounted}}]}]
  volumes:
  - {name: secret, secret: {secretName: mounted}}
  - {name: claim, persistentVolumeClaim: {claimName: mounted}}
  - {name: token, projected: {sources: [{serviceAccountToken: {audience: vault, path: token}}]}}
status: {phase: Running}
---
apiVersion: v1
kind: LimitRange
metadata: {name: limits, namespace: limited}
spec:
  limits:
  - {type: Container, max: {cpu: "4"}, min: {cpu: 10m}, default: {cpu: 500m, memory: 128Mi}, defaultRequest: {cpu: 100m, memory: 64Mi}, maxLimitRequestRatio: {memory: "8"}}
  - {type: Pod, max: {memory: 4Gi}}
  - {type: PersistentVolumeClaim, min: {storage: 1Mi}, max: {storage: 100Gi}}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: quota, namespace: limited}
spec:
  hard:
    pods: "50"
    requests.cpu: "2"
    limits.memory: 2Gi
    requests.ephemeral-storage: 1Gi
    requests.example.com/gpu: "0"
    hugepages-2Mi: "0"
    requests.storage: 20Gi
    fast.storageclass.storage.k8s.io/requests.storage: 5Gi
    forbidden.storageclass.storage.k8s.io/persistentvolumeclaims: "0"
    services.loadbalancers: "0"
    services.nodeports: "0"
    count/cronjobs.batch: "0"
    count/widgets.example.org: "0"
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: no-urgent-pods, namespace: limited}
spec:
  hard: {pods: "0"}
  scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [urgent]}]}
status: {hard: {pods: "0"}, used: {pods: "0"}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: reader, namespace: "mine,open,other"}
rules: [{apiGroups: [""], resources: [configmaps], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: robot, namespace: "mine,open,limited"}
roleRef: {kind: ClusterRole, name: edit}
subjects: [{kind: ServiceAccount, name: robot, namespace: mine}, {kind: Group, name: developers}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: impersonator}
rules:
- {apiGroups: [""], resources: [users], resourceNames: [tenant-view, jane, jörg, "system:node:node-1"], verbs: [impersonate]}
- {apiGroups: [""], resources: [groups], resourceNames: [developers, büro, "system:nodes"], verbs: [impersonate]}
- {apiGroups: [""], resources: [serviceaccounts], verbs: [impersonate]}
- {apiGroups: [authentication.k8s.io], resources: [userextras/scopes, uids], resourceNames: [view, "7"], verbs: [impersonate]}
# An impersonating proxy often has rights of its own, which it must not lend.
- {apiGroups: ["*"], resources: ["*"], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: impersonator}
roleRef: {kind: ClusterRole, name: impersonator}
subjects: [{kind: User, name: impersonator}]

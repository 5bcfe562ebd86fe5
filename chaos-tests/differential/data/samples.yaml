# Valid objects to start from, beside those of apiserver/tests/api/beside_kubernetes/objects.yaml. Each gets the name `subject`.
# One that names a namespace of the world is created there more often than elsewhere.
apiVersion: v1
kind: Pod
metadata: {namespace: mine}
spec:
  securityContext: {runAsNonRoot: true, runAsUser: 1000, seccompProfile: {type: RuntimeDefault}}
  containers:
  - {name: c, image: app, securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}}
---
apiVersion: v1
kind: Pod
metadata: {namespace: mine, labels: {a: b}}
spec:
  schedulingGates: [{name: example.com/wait}]
  securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}, appArmorProfile: {type: RuntimeDefault}}
  initContainers:
  - {name: i, image: app, securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}}
  containers:
  - name: c
    image: app
    ports: [{containerPort: 80}]
    readinessProbe: {httpGet: {port: 80}}
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
  volumes: [{name: v, emptyDir: {}}]
---
apiVersion: v1
kind: Pod
metadata: {namespace: limited}
spec:
  nodeName: node-1
  serviceAccountName: robot
  containers:
  - {name: c, image: app, resources: {requests: {cpu: 100m, memory: 64Mi}, limits: {cpu: 500m, memory: 128Mi}}}
status: {phase: Running, containerStatuses: [{name: c, image: app, imageID: "", ready: true, restartCount: 0, state: {running: {}}, resources: {}}]}
---
apiVersion: v1
kind: Pod
metadata: {namespace: limited}
spec: {containers: [{name: c, image: app, securityContext: {}}], securityContext: {}}
---
apiVersion: v1
kind: Pod
metadata: {namespace: open}
spec: {serviceAccountName: careful, containers: [{name: c, image: app}], volumes: [{name: v, secret: {secretName: mounted}}]}
---
apiVersion: v1
kind: Pod
metadata:
  namespace: open
  annotations: {kubernetes.io/config.mirror: digest}
  ownerReferences: [{apiVersion: v1, kind: Node, name: node-1, uid: <uid Node /node-1>, controller: true}]
spec: {nodeName: node-1, containers: [{name: c, image: app}]}
---
apiVersion: v1
kind: Secret
metadata: {annotations: {kubernetes.io/service-account.name: robot, kubernetes.io/service-account.uid: <uid ServiceAccount <namespace>/robot>}}
type: kubernetes.io/service-account-token
---
{apiVersion: v1, kind: Secret, metadata: {}, type: kubernetes.io/basic-auth, stringData: {username: jane}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {}, data: {a: b}}
---
{apiVersion: v1, kind: Node, metadata: {labels: {kubernetes.io/hostname: subject}}, spec: {}}
---
{apiVersion: v1, kind: Namespace, metadata: {labels: {pod-security.kubernetes.io/enforce: baseline}}, spec: {}}
---
{apiVersion: v1, kind: Service, metadata: {}, spec: {selector: {a: b}, ports: [{port: 80}]}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {namespace: limited}
spec: {accessModes: [ReadWriteOnce], storageClassName: fast, volumeName: v, resources: {requests: {storage: 1Gi}}}
status: {phase: Bound, capacity: {storage: 1Gi}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {namespace: limited}
spec: {accessModes: [ReadWriteOnce], storageClassName: forbidden, volumeName: v, resources: {requests: {storage: 1Gi}}}
status: {phase: Bound, capacity: {storage: 1Gi}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
{apiVersion: v1, kind: Binding, metadata: {}, target: {apiVersion: v1, kind: Node, name: node-1}}
---
{apiVersion: policy/v1, kind: Eviction, metadata: {}}
---
{apiVersion: autoscaling/v1, kind: Scale, metadata: {}, spec: {replicas: 2}}
---
{apiVersion: authentication.k8s.io/v1, kind: TokenRequest, metadata: {}, spec: {audiences: [vault]}}
---
apiVersion: authentication.k8s.io/v1
kind: TokenRequest
metadata: {}
spec: {audiences: [vault], boundObjectRef: {apiVersion: v1, kind: Pod, name: running, uid: <uid Pod open/running>}}
---
apiVersion: authentication.k8s.io/v1
kind: TokenRequest
metadata: {}
spec: {expirationSeconds: 600, boundObjectRef: {apiVersion: v1, kind: Secret, name: mounted}}
---
{apiVersion: authentication.k8s.io/v1, kind: SelfSubjectReview, metadata: {}}
---
apiVersion: authorization.k8s.io/v1
kind: SubjectAccessReview
metadata: {}
spec: {user: "system:node:node-1", groups: ["system:nodes"], resourceAttributes: {namespace: open, verb: get, resource: secrets, name: mounted}}
---
apiVersion: authorization.k8s.io/v1
kind: SelfSubjectAccessReview
metadata: {}
spec: {resourceAttributes: {namespace: mine, verb: list, resource: pods, fieldSelector: {rawSelector: spec.nodeName=node-1}}}
---
{apiVersion: autoscaling/v1, kind: HorizontalPodAutoscaler, metadata: {}, spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}}
---
{apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {namespace: kube-node-lease}, spec: {holderIdentity: node}}
---
{apiVersion: resource.k8s.io/v1, kind: ResourceSlice, metadata: {}, spec: {driver: gpu.example.com, nodeName: node-1, pool: {name: p, generation: 1, resourceSliceCount: 1}}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {}, roleRef: {kind: ClusterRole, name: view}, subjects: [{kind: User, name: jane}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {}, rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]}
---
{apiVersion: example.org/v1, kind: Widget, metadata: {}, spec: {size: 1, owner: jane}}
---
{apiVersion: kontiki.io/v1, kind: VolumeBackup, metadata: {}, spec: {claimName: mounted}}
---
{apiVersion: kontiki.io/v1, kind: VolumeRestore, metadata: {}, spec: {namespace: other, claims: [{name: mounted}]}}
---
{apiVersion: kontiki.io/v1, kind: VolumeBackupPolicy, metadata: {}, spec: {every: 6h, keep: 4}}
---
{apiVersion: kontiki.io/v1, kind: BackupRehearsal, metadata: {}, spec: {every: 7d}}
---
{apiVersion: kontiki.io/v1, kind: HostClaim, metadata: {}, spec: {host: shop.test, type: Host, claimants: [{namespace: other, role: Holder}]}}

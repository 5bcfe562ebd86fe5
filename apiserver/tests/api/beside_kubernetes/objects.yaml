# One object of each kind, with as many of its fields as go together. Each is sent to both servers, field by field changed.
apiVersion: v1
kind: Pod
metadata: {name: full, namespace: default, labels: {a: b}}
spec:
  activeDeadlineSeconds: 10
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: k, operator: In, values: [v]}], matchFields: [{key: metadata.name, operator: In, values: [n1]}]}]}
      preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {matchExpressions: [{key: k, operator: Gt, values: ["1"]}]}}]
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone, labelSelector: {matchLabels: {a: b}}, namespaces: [x], namespaceSelector: {}}]
      preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, podAffinityTerm: {topologyKey: zone, labelSelector: {matchExpressions: [{key: a, operator: Exists}]}}}]
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone, labelSelector: {matchLabels: {a: b}}}]
  automountServiceAccountToken: false
  containers:
  - name: c
    image: nginx:1
    command: [a]
    args: [b]
    workingDir: /w
    imagePullPolicy: Always
    env: [{name: A, value: b}, {name: CM, valueFrom: {configMapKeyRef: {name: cm, key: k, optional: true}}}, {name: S, valueFrom: {secretKeyRef: {name: s, key: k}}}, {name: F, valueFrom: {fieldRef: {fieldPath: metadata.name}}}, {name: R, valueFrom: {resourceFieldRef: {resource: limits.cpu, containerName: c, divisor: 1m}}}]
    envFrom: [{prefix: X_, configMapRef: {name: cm, optional: true}}, {secretRef: {name: s}}]
    ports: [{name: http, containerPort: 80, hostPort: 8080, protocol: TCP, hostIP: 1.2.3.4}]
    resources: {requests: {cpu: 100m, memory: 64Mi, ephemeral-storage: 1Gi}, limits: {cpu: "1", memory: 128Mi, example.com/gpu: "1"}}
    resizePolicy: [{resourceName: cpu, restartPolicy: NotRequired}]
    livenessProbe: {httpGet: {path: /x, port: http, scheme: HTTPS, host: h, httpHeaders: [{name: A, value: b}]}, initialDelaySeconds: 1, periodSeconds: 2, timeoutSeconds: 3, successThreshold: 1, failureThreshold: 3, terminationGracePeriodSeconds: 5}
    readinessProbe: {tcpSocket: {port: 80}, successThreshold: 2}
    startupProbe: {grpc: {port: 80, service: s}}
    lifecycle: {postStart: {exec: {command: [a]}}, preStop: {sleep: {seconds: 1}}}
    securityContext: {privileged: false, runAsUser: 1, runAsGroup: 1, runAsNonRoot: true, readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {add: [NET_ADMIN], drop: [ALL]}, procMount: Default, seccompProfile: {type: RuntimeDefault}, seLinuxOptions: {level: s0}, appArmorProfile: {type: Localhost, localhostProfile: p}}
    terminationMessagePath: /t
    terminationMessagePolicy: File
    stdin: true
    stdinOnce: true
    tty: true
    volumeMounts: [{name: cm, mountPath: /cm, subPath: a, readOnly: true}, {name: e, mountPath: /e, mountPropagation: None, subPathExpr: $(A)}]
    volumeDevices: [{name: blk, devicePath: /dev/x}]
  - {name: c2, image: b}
  initContainers: [{name: i, image: b, restartPolicy: Always}, {name: j, image: b}]
  dnsConfig: {nameservers: [1.1.1.1], searches: [a.b], options: [{name: ndots, value: "2"}]}
  dnsPolicy: ClusterFirst
  enableServiceLinks: true
  hostAliases: [{ip: 1.2.3.4, hostnames: [a]}]
  hostIPC: false
  hostNetwork: false
  hostPID: false
  hostname: h
  subdomain: s
  setHostnameAsFQDN: true
  imagePullSecrets: [{name: s}]
  nodeName: n1
  nodeSelector: {a: b}
  os: {name: linux}
  preemptionPolicy: PreemptLowerPriority
  readinessGates: [{conditionType: example.com/x}]
  restartPolicy: Always
  schedulerName: d
  securityContext: {fsGroup: 1, fsGroupChangePolicy: Always, runAsUser: 1, runAsGroup: 1, runAsNonRoot: true, supplementalGroups: [1], supplementalGroupsPolicy: Merge, sysctls: [{name: net.core.somaxconn, value: "1"}], seccompProfile: {type: Localhost, localhostProfile: a}}
  serviceAccountName: default
  shareProcessNamespace: false
  terminationGracePeriodSeconds: 1
  tolerations: [{key: k, operator: Equal, value: v, effect: NoExecute, tolerationSeconds: 1}, {operator: Exists}]
  topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {a: b}}, minDomains: 1, nodeAffinityPolicy: Honor, nodeTaintsPolicy: Ignore, matchLabelKeys: [q]}]
  volumes:
  - {name: cm, configMap: {name: cm, optional: true, defaultMode: 420, items: [{key: k, path: p, mode: 256}]}}
  - {name: e, emptyDir: {medium: Memory, sizeLimit: 1Gi}}
  - {name: blk, persistentVolumeClaim: {claimName: c, readOnly: false}}
  - {name: s, secret: {secretName: s, defaultMode: 256, items: [{key: k, path: a/b}]}}
  - {name: h, hostPath: {path: /h, type: Directory}}
  - {name: d, downwardAPI: {items: [{path: l, fieldRef: {fieldPath: metadata.labels}}, {path: r, resourceFieldRef: {containerName: c, resource: requests.memory}}]}}
  - {name: p, projected: {sources: [{serviceAccountToken: {audience: a, expirationSeconds: 3600, path: t}}, {configMap: {name: cm}}, {secret: {name: s}}, {downwardAPI: {items: [{path: x, fieldRef: {fieldPath: metadata.name}}]}}]}}
  - {name: nfs, nfs: {server: s, path: /p}}
  - {name: csi, csi: {driver: d.example.com, volumeAttributes: {a: b}, nodePublishSecretRef: {name: s}}}
  - {name: eph, ephemeral: {volumeClaimTemplate: {metadata: {labels: {a: b}}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}}
  - {name: iscsi, iscsi: {targetPortal: 1.2.3.4, iqn: "iqn.2001-04.com.example:storage", lun: 1}}
---
apiVersion: v1
kind: Pod
metadata: {name: small, namespace: default}
spec: {containers: [{name: c, image: nginx}]}
---
apiVersion: v1
kind: Namespace
metadata: {name: world, labels: {team: blue}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: sa, namespace: default}
secrets: [{name: s}]
imagePullSecrets: [{name: x}]
automountServiceAccountToken: true
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings, namespace: default, labels: {app: web}, annotations: {note: kept}}
data: {color: blue}
binaryData: {b: AAAA}
immutable: true
---
apiVersion: v1
kind: Secret
metadata: {name: hidden, namespace: default}
type: Opaque
stringData: {password: secret}
data: {b: AAAA}
---
apiVersion: v1
kind: Secret
metadata: {name: tls, namespace: default}
type: kubernetes.io/tls
data: {tls.crt: AAAA, tls.key: AAAA}
---
apiVersion: v1
kind: Secret
metadata: {name: docker, namespace: default}
type: kubernetes.io/dockerconfigjson
data: {.dockerconfigjson: e30=}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: default}
spec: {type: NodePort, selector: {app: web}, sessionAffinity: ClientIP, sessionAffinityConfig: {clientIP: {timeoutSeconds: 10}}, externalTrafficPolicy: Local, internalTrafficPolicy: Cluster, ipFamilyPolicy: SingleStack, ipFamilies: [IPv4], externalIPs: [1.2.3.4], publishNotReadyAddresses: true, trafficDistribution: PreferClose, ports: [{port: 80, targetPort: http, name: http, nodePort: 30080, protocol: TCP, appProtocol: http}, {port: 443, name: https}]}
---
apiVersion: v1
kind: Service
metadata: {name: lb, namespace: default}
spec: {type: LoadBalancer, loadBalancerIP: 1.2.3.4, loadBalancerSourceRanges: [10.0.0.0/8], loadBalancerClass: example.com/x, allocateLoadBalancerNodePorts: false, healthCheckNodePort: 0, ports: [{port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: en, namespace: default}
spec: {type: ExternalName, externalName: a.b.c}
---
apiVersion: v1
kind: Service
metadata: {name: hl, namespace: default}
spec: {clusterIP: None, ports: [{port: 80}]}
---
apiVersion: v1
kind: Endpoints
metadata: {name: web, namespace: default}
subsets: [{addresses: [{ip: 10.1.1.1, hostname: h, nodeName: n1, targetRef: {kind: Pod, name: p}}], notReadyAddresses: [{ip: 10.1.1.2}], ports: [{port: 80, name: http, protocol: TCP}]}]
---
apiVersion: v1
kind: Node
metadata: {name: n2, labels: {a: b}}
spec: {podCIDR: 10.1.0.0/24, podCIDRs: [10.1.0.0/24], providerID: a, unschedulable: true, taints: [{key: k, value: v, effect: NoSchedule}]}
status: {capacity: {cpu: "1"}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec:
  capacity: {storage: 5Gi}
  accessModes: [ReadWriteOnce]
  storageClassName: fast
  persistentVolumeReclaimPolicy: Retain
  volumeMode: Filesystem
  mountOptions: [a]
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: k, operator: In, values: [v]}]}]}}
  claimRef: {kind: PersistentVolumeClaim, namespace: default, name: c}
  hostPath: {path: /disk}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk2}
spec:
  capacity: {storage: 5Gi}
  accessModes: [ReadWriteOnce]
  csi: {driver: a.b, volumeHandle: h, fsType: ext4, volumeAttributes: {a: b}, controllerPublishSecretRef: {name: a, namespace: b}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: default}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}, limits: {storage: 2Gi}}, storageClassName: fast, volumeName: v, volumeMode: Block, selector: {matchLabels: {a: b}}, dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: s}}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: few, namespace: default}
spec: {hard: {pods: "10", requests.cpu: "1", count/deployments.apps: "3"}, scopes: [NotTerminating], scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [high]}]}}
---
apiVersion: v1
kind: LimitRange
metadata: {name: small, namespace: default}
spec: {limits: [{type: Container, max: {cpu: "2"}, min: {cpu: 10m}, default: {cpu: 500m}, defaultRequest: {cpu: 100m}, maxLimitRequestRatio: {cpu: "10"}}, {type: Pod, max: {cpu: "2"}}, {type: PersistentVolumeClaim, min: {storage: 1Gi}}]}
---
apiVersion: v1
kind: PodTemplate
metadata: {name: pt, namespace: default}
template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: nginx}]}}
---
apiVersion: v1
kind: ReplicationController
metadata: {name: rc, namespace: default}
spec: {replicas: 1, minReadySeconds: 1, selector: {a: b}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: nginx}]}}}
---
apiVersion: v1
kind: Event
metadata: {name: web-1.1, namespace: default}
involvedObject: {apiVersion: v1, kind: Pod, name: web-1, namespace: default}
type: Warning
reason: BackOff
message: Back-off restarting failed container
source: {component: kubelet, host: n1}
firstTimestamp: "2026-01-01T00:00:00Z"
lastTimestamp: "2026-01-01T00:00:00Z"
count: 3
---
apiVersion: events.k8s.io/v1
kind: Event
metadata: {name: web-1.2, namespace: default}
eventTime: "2026-01-01T00:00:00.000000Z"
action: a
reason: r
type: Normal
note: "n"
reportingController: a/b
reportingInstance: i
regarding: {kind: Pod, namespace: default, name: p}
series: {count: 2, lastObservedTime: "2026-01-01T00:00:00.000000Z"}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: web-slice, namespace: default, labels: {kubernetes.io/service-name: web}}
addressType: IPv4
endpoints: [{addresses: [10.1.1.1], conditions: {ready: true, serving: true, terminating: false}, hostname: h, nodeName: n1, zone: z, hints: {forZones: [{name: z}]}, targetRef: {kind: Pod, name: p}}]
ports: [{port: 80, name: http, protocol: TCP, appProtocol: a}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: default, labels: {app: web}}
spec:
  replicas: 3
  minReadySeconds: 1
  paused: true
  progressDeadlineSeconds: 100
  revisionHistoryLimit: 3
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 25%}}
  selector: {matchLabels: {app: web}, matchExpressions: [{key: app, operator: In, values: [web]}]}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: "nginx:1"}]}
---
apiVersion: apps/v1
kind: ReplicaSet
metadata: {name: lone, namespace: default}
spec:
  replicas: 2
  minReadySeconds: 1
  selector: {matchLabels: {app: lone}}
  template:
    metadata: {labels: {app: lone}}
    spec: {containers: [{name: c, image: "nginx:1"}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: default}
spec:
  serviceName: headless
  replicas: 2
  minReadySeconds: 1
  revisionHistoryLimit: 1
  podManagementPolicy: Parallel
  ordinals: {start: 1}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Retain}
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 1}}
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec: {containers: [{name: db, image: "postgres:1"}]}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent, namespace: default}
spec:
  minReadySeconds: 1
  revisionHistoryLimit: 1
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 1, maxSurge: 0}}
  selector: {matchLabels: {app: agent}}
  template:
    metadata: {labels: {app: agent}}
    spec: {nodeSelector: {disk: ssd}, containers: [{name: agent, image: "agent:1"}]}
---
apiVersion: apps/v1
kind: ControllerRevision
metadata: {name: cr, namespace: default}
revision: 1
data: {a: b}
---
apiVersion: batch/v1
kind: Job
metadata: {name: once, namespace: default}
spec:
  completions: 3
  parallelism: 2
  backoffLimit: 3
  activeDeadlineSeconds: 100
  ttlSecondsAfterFinished: 5
  completionMode: Indexed
  suspend: false
  podReplacementPolicy: Failed
  podFailurePolicy: {rules: [{action: FailJob, onExitCodes: {containerName: c, operator: In, values: [1, 2]}}, {action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}]}
  template: {spec: {restartPolicy: Never, containers: [{name: c, image: "busybox:1", command: ["true"]}]}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: indexed, namespace: default}
spec:
  completions: 3
  completionMode: Indexed
  backoffLimitPerIndex: 1
  maxFailedIndexes: 1
  managedBy: example.com/x
  successPolicy: {rules: [{succeededIndexes: "0-1", succeededCount: 1}]}
  template: {spec: {restartPolicy: Never, containers: [{name: c, image: "busybox:1", command: ["true"]}]}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: nightly, namespace: default}
spec:
  schedule: "0 3 * * *"
  timeZone: Europe/Berlin
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 10
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 1
  suspend: true
  jobTemplate: {metadata: {labels: {a: b}}, spec: {template: {spec: {restartPolicy: OnFailure, containers: [{name: c, image: "busybox:1"}]}}}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web, namespace: default}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  minReplicas: 2
  maxReplicas: 5
  behavior: {scaleDown: {stabilizationWindowSeconds: 10, selectPolicy: Max, policies: [{type: Pods, value: 1, periodSeconds: 10}]}, scaleUp: {policies: [{type: Percent, value: 10, periodSeconds: 10}]}}
  metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 80}}}, {type: Pods, pods: {metric: {name: m}, target: {type: AverageValue, averageValue: "1"}}}, {type: Object, object: {describedObject: {kind: Service, name: s}, metric: {name: m, selector: {matchLabels: {a: b}}}, target: {type: Value, value: "1"}}}, {type: External, external: {metric: {name: m}, target: {type: Value, value: "1"}}}, {type: ContainerResource, containerResource: {name: cpu, container: c, target: {type: Utilization, averageUtilization: 80}}}]
---
apiVersion: autoscaling/v1
kind: HorizontalPodAutoscaler
metadata: {name: web1, namespace: default}
spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}, minReplicas: 2, maxReplicas: 5, targetCPUUtilizationPercentage: 50}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web, namespace: default}
spec: {minAvailable: 1, selector: {matchLabels: {app: web}}, unhealthyPodEvictionPolicy: AlwaysAllow}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, namespace: default}
spec:
  ingressClassName: nginx
  defaultBackend: {service: {name: web, port: {number: 80}}}
  tls: [{hosts: [example.com], secretName: hidden}]
  rules:
  - host: example.com
    http: {paths: [{path: /a, pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}, {path: /b, pathType: Exact, backend: {resource: {apiGroup: a.b, kind: K, name: "n"}}}]}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: ic}
spec: {controller: example.com/x, parameters: {apiGroup: a.b, kind: K, name: "n", scope: Cluster}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: closed, namespace: default}
spec: {podSelector: {matchLabels: {app: db}}, policyTypes: [Ingress, Egress], egress: [{to: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}}], ports: [{port: 10, endPort: 20, protocol: UDP}]}], ingress: [{from: [{podSelector: {matchLabels: {app: web}}, namespaceSelector: {}}], ports: [{port: 5432}]}]}
---
apiVersion: networking.k8s.io/v1
kind: ServiceCIDR
metadata: {name: sc}
spec: {cidrs: [10.97.0.0/16]}
---
apiVersion: networking.k8s.io/v1
kind: IPAddress
metadata: {name: 10.97.0.1}
spec: {parentRef: {resource: services, namespace: default, name: x}}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: fast}
provisioner: example.com/fast
parameters: {a: b}
allowVolumeExpansion: true
reclaimPolicy: Retain
volumeBindingMode: WaitForFirstConsumer
mountOptions: [a]
allowedTopologies: [{matchLabelExpressions: [{key: z, values: [a]}]}]
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: d.example.com}
spec: {attachRequired: true, podInfoOnMount: true, volumeLifecycleModes: [Persistent], storageCapacity: true, fsGroupPolicy: File, tokenRequests: [{audience: a, expirationSeconds: 3600}], requiresRepublish: true, seLinuxMount: true}
---
apiVersion: storage.k8s.io/v1
kind: CSINode
metadata: {name: n1}
spec: {drivers: [{name: d, nodeID: i, topologyKeys: [a], allocatable: {count: 1}}]}
---
apiVersion: storage.k8s.io/v1
kind: CSIStorageCapacity
metadata: {name: c, namespace: default}
storageClassName: fast
capacity: 1Gi
maximumVolumeSize: 1Gi
nodeTopology: {matchLabels: {a: b}}
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttachment
metadata: {name: va}
spec: {attacher: a.b, nodeName: n1, source: {persistentVolumeName: v}}
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttributesClass
metadata: {name: vac}
driverName: a.b
parameters: {a: b}
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: rc}
handler: h
overhead: {podFixed: {cpu: 10m}}
scheduling: {nodeSelector: {a: b}, tolerations: [{key: k, operator: Exists}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: reader, namespace: default}
rules: [{apiGroups: ["", apps], resources: [pods, deployments], resourceNames: [a], verbs: [get, list]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: reader}
rules: [{apiGroups: ["", apps], resources: [pods, deployments], verbs: [get, list]}, {nonResourceURLs: [/x], verbs: [get]}]
aggregationRule: {clusterRoleSelectors: [{matchLabels: {a: b}}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reader, namespace: default}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: reader}
subjects: [{kind: ServiceAccount, name: default, namespace: default}, {kind: User, name: u, apiGroup: rbac.authorization.k8s.io}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: reader}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects: [{kind: Group, name: u, apiGroup: rbac.authorization.k8s.io}]
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: high}
value: 1000
globalDefault: false
preemptionPolicy: Never
description: What comes first.
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: held, namespace: default}
spec: {holderIdentity: somebody, leaseDurationSeconds: 10, leaseTransitions: 1, acquireTime: "2026-01-01T00:00:00.000000Z", renewTime: "2026-01-01T00:00:00.000000Z"}
---
apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
metadata: {name: csr}
spec: {signerName: example.com/x, expirationSeconds: 600, usages: [client auth], request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlJQ1VUQ0NBVGtDQVFBd0RERUtNQWdHQTFVRUF3d0JZVENDQVNJd0RRWUpLb1pJaHZjTkFRRUJCUUFEZ2dFUApBRENDQVFvQ2dnRUJBTVhFcDlidnRMNVBuS2FpazlSbVdiNU5zbDhSSWhUZVNSZEU1WTNQc1BwYlNQZUF4Q1dCCkF3Ymg5cy95ZHo5S1FNUVAwUnNPWmF4cTI2RkZUY0s0QTlBem1seXQwaGdGTUdpL0ZVSHRRT01LZ3VsQWZsK1QKS1ZSWCtydzZTeldJa0g4SytFTlBwTWhpbUdReW5PaXdSNlNLZzU2ZkZ4azlBa0FDdmRnRXNWRnlLRzg2ODluSApDZDR1YUxHdVdRWWlPeitHNGI1ODdqb1J6Y2FnL0lwQXRxdVh2a3QxZ3JNcHdkT1kwcFI4OVFpZjI2UzY1dHpyCmFIeTNSZE9aajJXV3hyUkU5aXJqamlteUdLUXE2TlBxQ29scHhlQWJoREN0Ykh0S1U5YWVzd0ZlMXlYY2hjcWEKak9YNC9DS2RiMUV5OWd3dU5ndFM0S01PMjAzSlJ2MjF2aHNDQXdFQUFhQUFNQTBHQ1NxR1NJYjNEUUVCQ3dVQQpBNElCQVFDcmY2RDRUL0RCa3VoTG1XTlllZVZnazY5bEIyaThXK3NLcTVWVWpnSWluSzV3R0VQUUp4K3dQLzk1ClVIeFBqSDJseUwvZVg1NWNKSzlhQ3prUlpvN3FNbFhqcGw4NDRxRjI2RWtRNThNTVUvd1lZODNLTGRqMWpKMk0KSjVDUytwdWhGbkNwa1o5WWZjM3BtN2N2Y0VQS1gxZVFGbVY2ek1OMzFZUWcvb0M0T0w3MjdIUW5YZ1cxNWdaZwpRZStOTHVnMHNGT2VpaklzUHRic1RUVkNiOElsYXlFR2NjQnNwV2NCQ3JXTk5ubklkV05XZC83THRua1NvU25SCnY0VXU5dWw0czlPUXZTaHN5K0V6UUpiYUdmaDF5MUV4MElZTHYydk5Oa2huemkzQ0NxY2tWc3ZFcmVHd3FzYSsKVU9UMUJBTS80RktkRHk1c01GaDF5dENwSWw1OQotLS0tLUVORCBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0K}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: vw}
webhooks: [{name: a.b.c, clientConfig: {url: "https://x.y/z"}, rules: [{apiGroups: [a], apiVersions: [v1], operations: [CREATE], resources: [b], scope: "*"}], failurePolicy: Ignore, matchPolicy: Exact, sideEffects: None, timeoutSeconds: 5, admissionReviewVersions: [v1], namespaceSelector: {}, objectSelector: {matchLabels: {a: b}}, matchConditions: [{name: a, expression: "true"}]}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: mw}
webhooks: [{name: a.b.c, clientConfig: {service: {name: s, namespace: ns, path: /p, port: 443}}, rules: [{apiGroups: [a], apiVersions: [v1], operations: [CREATE], resources: [b]}], sideEffects: None, admissionReviewVersions: [v1], reinvocationPolicy: Never}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: vap}
spec: {failurePolicy: Fail, matchConstraints: {resourceRules: [{apiGroups: [apps], apiVersions: [v1], operations: [CREATE], resources: [deployments]}]}, validations: [{expression: "object.spec.replicas <= 5", message: m, reason: Invalid}], variables: [{name: a, expression: "1"}], matchConditions: [{name: a, expression: "true"}]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: vapb}
spec: {policyName: vap, validationActions: [Deny], matchResources: {namespaceSelector: {matchLabels: {a: b}}}}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.example.com}
spec: {group: example.com, version: v1, groupPriorityMinimum: 10, versionPriority: 10, insecureSkipTLSVerify: true, service: {name: s, namespace: ns, port: 443}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata: {name: fs}
spec: {priorityLevelConfiguration: {name: global-default}, matchingPrecedence: 100, distinguisherMethod: {type: ByUser}, rules: [{subjects: [{kind: User, user: {name: u}}], resourceRules: [{verbs: [get], apiGroups: [""], resources: [pods], namespaces: ["*"], clusterScope: false}], nonResourceRules: [{verbs: [get], nonResourceURLs: [/x]}]}]}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata: {name: pl}
spec: {type: Limited, limited: {nominalConcurrencyShares: 10, lendablePercent: 10, borrowingLimitPercent: 10, limitResponse: {type: Queue, queuing: {queues: 10, handSize: 2, queueLengthLimit: 10}}}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: rc, namespace: default}
spec: {devices: {requests: [{name: r, exactly: {deviceClassName: d, allocationMode: ExactCount, count: 1, selectors: [{cel: {expression: "true"}}]}}], constraints: [{requests: [r], matchAttribute: a.b/c}], config: [{requests: [r], opaque: {driver: a.b, parameters: {a: b}}}]}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: rct, namespace: default}
spec: {metadata: {labels: {a: b}}, spec: {devices: {requests: [{name: r, exactly: {deviceClassName: d}}]}}}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: dc}
spec: {selectors: [{cel: {expression: "true"}}], config: [{opaque: {driver: a.b, parameters: {a: b}}}]}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: rs}
spec: {driver: a.b, nodeName: n1, pool: {name: p, generation: 1, resourceSliceCount: 1}, devices: [{name: d, attributes: {a: {string: b}}, capacity: {c: {value: "1"}}}]}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: shirts.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: shirts, singular: shirt, kind: Shirt, listKind: ShirtList, shortNames: [sh], categories: [all]}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}, scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size, labelSelectorPath: .status.sel}}
    selectableFields: [{jsonPath: .spec.color}]
    additionalPrinterColumns: [{name: Color, type: string, jsonPath: .spec.color, priority: 1, description: d, format: byte}]
    schema:
      openAPIV3Schema:
        type: object
        description: Shirt is what somebody wears.
        properties:
          status: {type: object, properties: {size: {type: integer}, sel: {type: string}}}
          spec:
            type: object
            required: [color]
            properties:
              color: {type: string, default: blue, enum: [blue, red], minLength: 1, maxLength: 5, pattern: "[a-z]+"}
              size: {type: integer, minimum: 1, maximum: 10, format: int32}
              list: {type: array, items: {type: object, properties: {name: {type: string}}, required: [name]}, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [name], minItems: 0, maxItems: 3}
              any: {x-kubernetes-int-or-string: true}
              free: {type: object, x-kubernetes-preserve-unknown-fields: true}
              map: {type: object, additionalProperties: {type: string}}
---
apiVersion: authentication.k8s.io/v1
kind: TokenReview
metadata: {}
spec: {token: abc, audiences: [a]}
---
apiVersion: authorization.k8s.io/v1
kind: SubjectAccessReview
metadata: {}
spec: {user: u, groups: [g], resourceAttributes: {namespace: default, verb: get, resource: pods}}
---
apiVersion: authorization.k8s.io/v1
kind: SelfSubjectAccessReview
metadata: {}
spec: {resourceAttributes: {namespace: default, verb: get, resource: pods}}
---
apiVersion: authorization.k8s.io/v1
kind: LocalSubjectAccessReview
metadata: {namespace: default}
spec: {user: u, resourceAttributes: {namespace: default, verb: get, resource: pods}}
---
apiVersion: authorization.k8s.io/v1
kind: SelfSubjectRulesReview
metadata: {}
spec: {namespace: default}

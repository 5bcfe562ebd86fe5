# Words in capitals are filled in by the test.
apiVersion: v1
kind: Namespace
metadata: {name: doomed}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: extension}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: extension, namespace: kube-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: extension-apiserver-authentication-reader}
subjects: [{kind: ServiceAccount, name: extension, namespace: default}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: extension}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:auth-delegator"}
subjects: [{kind: ServiceAccount, name: extension, namespace: default}]
---
apiVersion: v1
kind: Secret
metadata: {name: extension}
data: {tls.crt: CERTIFICATE, tls.key: PRIVATE_KEY}
---
apiVersion: v1
kind: Service
metadata: {name: extension}
spec: {selector: {app: extension}, ports: [{port: 443, targetPort: https}]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: extension}
spec:
  selector: {matchLabels: {app: extension}}
  template:
    metadata: {labels: {app: extension}}
    spec:
      serviceAccountName: extension
      nodeSelector: NODE_LABELS
      terminationGracePeriodSeconds: 1
      containers:
      - name: server
        image: kontiki.io/demo:1
        command: [/server, --exact, --nocapture, "TEST_NAME"]
        env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: EXTENSION_SERVER, value: "CLUSTER_TAG/$(POD_NAME)"}
        ports: [{name: https, containerPort: 8443}]
        readinessProbe: {tcpSocket: {port: https}, periodSeconds: 1, failureThreshold: 600}
        volumeMounts: MOUNTS
      volumes: VOLUMES
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.hello.example.com}
spec:
  group: hello.example.com
  version: v1
  groupPriorityMinimum: 100
  versionPriority: 100
  service: {namespace: default, name: extension}
  caBundle: CERTIFICATE
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {address: {type: string}}}}}}}
  - {name: v2, served: true, storage: false, schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {host: {type: string}}}}}}}
  conversion:
    strategy: Webhook
    webhook:
      conversionReviewVersions: [v1]
      clientConfig: {service: {namespace: default, name: extension, path: /convert}, caBundle: CERTIFICATE}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: extension}
webhooks:
- name: label.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  timeoutSeconds: 30
  rules: [{apiGroups: [example.com], apiVersions: [v2], resources: [widgets], operations: [CREATE]}]
  clientConfig: {service: {namespace: default, name: extension, path: /mutate}, caBundle: CERTIFICATE}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: extension}
webhooks:
- name: check.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  timeoutSeconds: 30
  rules: [{apiGroups: [example.com], apiVersions: [v1], resources: [widgets], operations: [CREATE]}]
  clientConfig: {service: {namespace: default, name: extension, path: /validate}, caBundle: CERTIFICATE}

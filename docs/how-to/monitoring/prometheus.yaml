# Prometheus and node-exporter. The jobs have the names and labels that kube-prometheus' rules select.
apiVersion: v1
kind: Namespace
metadata:
  name: monitoring
  labels: {pod-security.kubernetes.io/enforce: privileged}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus, namespace: monitoring}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: prometheus}
rules:
- {apiGroups: [""], resources: [nodes, pods, services, endpoints], verbs: [list, watch]}
- {apiGroups: [""], resources: [nodes/metrics], verbs: [get]}
- {nonResourceURLs: [/metrics], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: prometheus}
subjects: [{kind: ServiceAccount, name: prometheus, namespace: monitoring}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: prometheus, namespace: monitoring}
data:
  prometheus.yml: |
    global: {scrape_interval: 10s}
    rule_files: [/rules/*.yaml]
    scrape_configs:
    - job_name: apiserver
      scheme: https
      authorization: &token {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
      tls_config: &tls {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
      kubernetes_sd_configs: [{role: endpoints, namespaces: {names: [default]}}]
      relabel_configs:
      - {source_labels: [__meta_kubernetes_service_name], regex: kubernetes, action: keep}
    - job_name: kubelet
      scheme: https
      authorization: *token
      tls_config: *tls
      kubernetes_sd_configs: [{role: node}]
      relabel_configs: &kubelet
      - {source_labels: [__metrics_path__], target_label: metrics_path}
      - {source_labels: [__meta_kubernetes_node_name], target_label: node}
      - {replacement: kubelet, target_label: job}
    - job_name: cadvisor
      scheme: https
      metrics_path: /metrics/cadvisor
      authorization: *token
      tls_config: *tls
      kubernetes_sd_configs: [{role: node}]
      relabel_configs: *kubelet
    - job_name: node-exporter
      kubernetes_sd_configs: [{role: pod, namespaces: {names: [monitoring]}}]
      relabel_configs:
      - {source_labels: [__meta_kubernetes_pod_label_app], regex: node-exporter, action: keep}
      - {source_labels: [__meta_kubernetes_pod_node_name], target_label: instance}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: prometheus, namespace: monitoring}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 2Gi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: prometheus, namespace: monitoring}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: prometheus}}
  template:
    metadata: {labels: {app: prometheus}}
    spec:
      serviceAccountName: prometheus
      securityContext: {runAsUser: 65534, runAsGroup: 65534, fsGroup: 65534}
      containers:
      - name: prometheus
        image: prom/prometheus:v2.34.0
        args: [--config.file=/config/prometheus.yml, --storage.tsdb.path=/data, --storage.tsdb.retention.size=1500MB]
        readinessProbe: {httpGet: {path: /-/ready, port: 9090}, periodSeconds: 2}
        volumeMounts: [{name: config, mountPath: /config}, {name: rules, mountPath: /rules}, {name: data, mountPath: /data}]
      volumes:
      - {name: config, configMap: {name: prometheus}}
      - {name: rules, configMap: {name: rules, optional: true}}
      - {name: data, persistentVolumeClaim: {claimName: prometheus}}
---
apiVersion: v1
kind: Service
metadata: {name: prometheus, namespace: monitoring}
spec:
  selector: {app: prometheus}
  ports: [{port: 9090}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: node-exporter, namespace: monitoring}
spec:
  selector: {matchLabels: {app: node-exporter}}
  template:
    metadata: {labels: {app: node-exporter}}
    spec:
      hostNetwork: true
      hostPID: true
      automountServiceAccountToken: false
      tolerations: [{operator: Exists}]
      containers:
      - name: node-exporter
        image: prom/node-exporter:v1.5.0
        args: [--path.rootfs=/host]
        ports: [{containerPort: 9100}]
        volumeMounts: [{name: root, mountPath: /host, readOnly: true, mountPropagation: HostToContainer}]
      volumes: [{name: root, hostPath: {path: /}}]

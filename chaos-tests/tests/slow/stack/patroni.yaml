# Two PostgreSQL servers on claims. Patroni elects the primary in the Endpoints `db`, which the Service `db` follows.
apiVersion: v1
kind: ServiceAccount
metadata: {name: patroni}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: patroni}
rules:
- {apiGroups: [""], resources: [endpoints, pods, services], verbs: [get, list, watch, create, patch, update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: patroni}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: patroni}
subjects: [{kind: ServiceAccount, name: patroni}]
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  ports: [{port: 5432}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: patroni}
data:
  patroni.yml: |
    scope: db
    kubernetes: {namespace: default, labels: {app: db}, use_endpoints: true}
    restapi: {listen: "0.0.0.0:8008"}
    bootstrap:
      dcs: {ttl: 30, loop_wait: 2, retry_timeout: 10, synchronous_mode: true, postgresql: {use_pg_rewind: true}}
      initdb: [data-checksums, no-sync]
    postgresql:
      listen: 0.0.0.0:5432
      data_dir: /data/postgresql
      pgpass: /tmp/pgpass
      parameters: {unix_socket_directories: /tmp}
      pg_hba: [local all all trust, host all all all trust, host replication all all trust]
      authentication:
        superuser: {username: postgres, password: test}
        replication: {username: replica, password: test}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 2
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db, cluster-name: db}}
    spec:
      serviceAccountName: patroni
      securityContext: {fsGroup: 999, fsGroupChangePolicy: OnRootMismatch}
      containers:
      - name: patroni
        image: patroni:1
        args: [/config/patroni.yml]
        env:
        - {name: PATRONI_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: PATRONI_KUBERNETES_POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: PATRONI_POSTGRESQL_CONNECT_ADDRESS, value: "$(PATRONI_KUBERNETES_POD_IP):5432"}
        - {name: PATRONI_RESTAPI_CONNECT_ADDRESS, value: "$(PATRONI_KUBERNETES_POD_IP):8008"}
        readinessProbe: {httpGet: {path: /readiness, port: 8008}, periodSeconds: 2, timeoutSeconds: 5}
        volumeMounts: [{name: config, mountPath: /config}, {name: data, mountPath: /data}]
      volumes: [{name: config, configMap: {name: patroni}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}

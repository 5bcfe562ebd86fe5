# PostgreSQL on a local volume, and a client on another node that notes every commit.
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {selector: {app: db}, ports: [{port: 5432}]}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: db}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 256Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: db, labels: {app: db}}
spec:
  nodeSelector: {kubernetes.io/hostname: w1}
  terminationGracePeriodSeconds: 1
  securityContext: {runAsUser: 999, runAsGroup: 999, fsGroup: 999}
  containers:
  - name: postgresql
    image: postgresql:1
    # Asynchronous commits are flushed every 200 ms by default. A longer delay makes their loss certain.
    command: [start-postgres, -c, wal_writer_delay=10s]
    env: [{name: POSTGRES_PASSWORD, value: example}]
    readinessProbe: {exec: {command: [pg_isready, -h, 127.0.0.1]}, periodSeconds: 1, timeoutSeconds: 10}
    volumeMounts: [{name: data, mountPath: /var/lib/postgresql}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: db}}]
---
apiVersion: v1
kind: Pod
metadata: {name: writer}
spec:
  nodeSelector: {kubernetes.io/hostname: w2}
  terminationGracePeriodSeconds: 1
  containers:
  - name: writer
    image: postgresql:1
    command:
    - bash
    - -c
    - |
      until psql -c 'create table if not exists commits (n int)'; do sleep 0.5; done
      until [ -s /tmp/mode ]; do sleep 0.1; done
      export PGOPTIONS="-c synchronous_commit=$(cat /tmp/mode)"
      while sleep 0.02; do echo "insert into commits values ($((++n))) returning n;"; done | psql -qAt >/tmp/acknowledged
      sleep infinity
    env:
    - {name: PGHOST, value: db}
    - {name: PGUSER, value: postgres}
    - {name: PGPASSWORD, value: example}
    - {name: PGCONNECT_TIMEOUT, value: "5"}

# syslog-ng on every node sends each container's lines to one collector, which prints them.
apiVersion: v1
kind: Namespace
metadata:
  name: logging
  labels: {pod-security.kubernetes.io/enforce: privileged}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: syslog-ng, namespace: logging}
data:
  shipper.conf: |
    @version: 3.38
    @include "scl.conf"
    log {
      source { kubernetes(); };
      # The collector's output would come back to it.
      filter { "${.k8s.namespace_name}" ne "logging" };
      destination { syslog("collector.logging" port(6601) time-reopen(2)); };
    };
  collector.conf: |
    @version: 3.38
    log {
      source { syslog(port(6601) keep-hostname(yes) use-dns(no) max-connections(1000)); };
      destination { pipe("/dev/stdout" template("${HOST} ${PROGRAM}: ${MESSAGE}\n")); };
    };
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: shipper, namespace: logging}
spec:
  selector: {matchLabels: {app: shipper}}
  template:
    metadata: {labels: {app: shipper}}
    spec:
      tolerations: [{operator: Exists}]
      containers:
      - name: syslog-ng
        image: balabit/syslog-ng:3.38.1
        args: [--no-caps, --stderr, --cfgfile=/config/shipper.conf]
        volumeMounts:
        - {name: logs, mountPath: /var/log, readOnly: true}
        - {name: config, mountPath: /config}
        - {name: positions, mountPath: /var/lib/syslog-ng}
      volumes:
      - {name: logs, hostPath: {path: /var/log}}
      - {name: config, configMap: {name: syslog-ng}}
      - {name: positions, emptyDir: {}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: collector, namespace: logging}
spec:
  selector: {matchLabels: {app: collector}}
  template:
    metadata: {labels: {app: collector}}
    spec:
      containers:
      - name: syslog-ng
        image: balabit/syslog-ng:3.38.1
        args: [--no-caps, --stderr, --cfgfile=/config/collector.conf]
        volumeMounts: [{name: config, mountPath: /config}]
      volumes: [{name: config, configMap: {name: syslog-ng}}]
---
apiVersion: v1
kind: Service
metadata: {name: collector, namespace: logging}
spec:
  selector: {app: collector}
  ports: [{port: 6601}]

# Packages the chart in the ConfigMap `chart`, and serves it to the user `user` with the password `secret`.
apiVersion: v1
kind: Pod
metadata: {name: repository, namespace: default, labels: {app: repository}}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{name: chart, configMap: {name: chart}}]
  containers:
  - name: server
    image: helm:1
    env: [{name: HOME, value: /tmp}]
    volumeMounts: [{name: chart, mountPath: /chart}]
    readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
    command:
    - sh
    - -ec
    - |
      cd /tmp
      mkdir -p web/templates served
      cp -L /chart/Chart.yaml /chart/values.yaml web
      cp -L /chart/all.yaml web/templates
      helm package web --destination served
      helm repo index served
      echo "/:user:`httpd -m secret`" >httpd.conf
      exec httpd -f -p 8080 -h served -c /tmp/httpd.conf
---
apiVersion: v1
kind: Service
metadata: {name: repository, namespace: default}
spec:
  selector: {app: repository}
  ports: [{port: 8080}]

# shellcheck shell=bash
# Machines: m1

installed_cluster
kubectl create namespace shop
kubectl config set-context --current --namespace=shop
eventually kubectl get serviceaccount default
kubectl create secret generic db --from-literal=password=secret
claim data local
create <<<'{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {selector: {matchLabels: {app: db}}, template: {
  metadata: {labels: {app: db}}, spec: {terminationGracePeriodSeconds: 0, volumes: [{name: data, persistentVolumeClaim: {claimName: data}}],
    containers: [{name: db, image: "busybox:1", command: [sleep, "9999"], volumeMounts: [{name: data, mountPath: /data}]}]}}}}'
up db-0
inside db-0 'echo "order 17: two paddles" >/data/orders'

VARIES='[^/]+\.tar\.age' run_page how-to/restore-a-namespace 'delete namespace'

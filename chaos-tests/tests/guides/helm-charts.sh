# shellcheck shell=bash

local_cluster --single --server-arg=--helm-job-image=helm:1
kontiki image import "$TREE/target/tools/helm-image/helm.tar" >/dev/null

# There is no network, so a pod serves a small chart under podinfo's name.
mkdir -p podinfo/templates served
echo '{apiVersion: v2, name: podinfo, version: 1.0.0}' >podinfo/Chart.yaml
kubectl create deployment podinfo --image=kontiki.io/demo:1 --dry-run=client -o yaml |
	sed 's/replicas: 1/replicas: {{ .Values.replicaCount }}/' >podinfo/templates/deployment.yaml
helm package podinfo --destination served >/dev/null
helm repo index served
kubectl create configmap charts --from-file=served
create <<<"{apiVersion: v1, kind: Pod, metadata: {name: charts, labels: {app: charts}}, spec: {terminationGracePeriodSeconds: 0,
  volumes: [{name: charts, configMap: {name: charts}}],
  containers: [{name: c, image: 'busybox:1', command: [httpd, -f, -h, /charts], volumeMounts: [{name: charts, mountPath: /charts}]}]}}"
kubectl expose pod charts --port=80
eventually inside charts 'wget -qO- http://charts/index.yaml'

print_page how-to/helm-charts 'kind: HelmChart' https://stefanprodan.github.io/podinfo http://charts.default >podinfo.yaml
run_page how-to/helm-charts 'apply -f podinfo.yaml'

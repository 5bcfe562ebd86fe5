# shellcheck shell=bash
# Machines: k3s m1
# A Kontiki cluster and a directory in k3s' layout stand in for k3s. ../slow/move_from_k3s.rs checks the table of flags.

# script_on MACHINE: runs its standard input there.
script_on() { "$MACHINES/$1" "set -o pipefail; $(cat)"; }

for machine in k3s m1; do
	on_machine $machine "install -D -t /var/lib/kontiki/agent/images $IMAGES/busybox.tar"
done
on_machine k3s 'kontiki install server --init' >/dev/null
eventually on_machine k3s 'kubectl get storageclass/local-path'
script_on k3s <<'SCRIPT'
kubectl create namespace shop
kubectl -n shop create secret generic login --from-literal=password=horse
kubectl -n shop create service clusterip web --tcp=80
kubectl -n shop create service clusterip peers --clusterip=None
kubectl -n shop create -f - <<'END'
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: local-path, accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
      containers:
      - name: web
        image: busybox:1
        command: [sh, -c, "echo started; exec sleep 9999"]
        envFrom: [{secretRef: {name: login}}]
        volumeMounts: [{name: data, mountPath: /data}]
END
kubectl -n shop rollout status deployment/web --timeout=2m
mkdir -p /var/lib/rancher/k3s/server/manifests/metrics-server
cd /var/lib/rancher/k3s
data=storage/$(kubectl -n shop get pvc data -o 'jsonpath={.spec.volumeName}')_shop_data
mkdir -p "$data"
echo 42 > "$data/orders"
chown 1000:1001 "$data/orders"
chmod 640 "$data/orders"
for name in own coredns metrics-server/metrics; do
	kubectl create configmap "${name#*/}" --from-literal=a=b --dry-run=client -o yaml > "server/manifests/$name.yaml"
done
SCRIPT

run_page how-to/move-from-k3s 'install server --init'
print_page how-to/move-from-k3s 'cat > clean.jq' | script_on k3s
print_page how-to/move-from-k3s '--replicas=0' | script_on k3s
on_machine k3s 'tar -c move' | on_machine m1 'tar -x'
print_page how-to/move-from-k3s 'name: loader' | script_on m1
VARIES='total \d+|[A-Z][a-z]{2} +\d+ \d\d:\d\d' run_page how-to/move-from-k3s 'ls -ln /data'

same "$(script_on m1 <<<"kubectl -n shop exec deployment/web -- sh -c 'cat /data/orders; echo \$password'")" $'42\nhorse'
[[ $(on_machine m1 "kubectl -n shop get services peers web -o 'jsonpath={..clusterIP}'") = 'None 10.43.'* ]]

# Only the user's own manifest has moved. Its object comes back when it is deleted, and goes with its file.
same "$(on_machine m1 'ls /var/lib/kontiki/server/manifests')" own.yaml
eventually on_machine m1 'kubectl get configmap own'
on_machine m1 'kubectl delete configmap own --wait=false'
eventually on_machine m1 'kubectl get configmap own'
on_machine m1 'rm /var/lib/kontiki/server/manifests/own.yaml'

on_machine m1 "cp $IMAGES/busybox.tar image.tar"
# shellcheck disable=SC2016 # the backticks are Markdown's
mapfile -t commands < <(sed -En '/^## Instead of crictl/,$ s/^\|.*\| `(.*)` \|$/\1/p' "$TREE/docs/how-to/move-from-k3s.md")
test ${#commands[@]} -gt 0
for command in "${commands[@]}"; do
	eventually on_machine m1 "$command"
done
eventually refused NotFound on_machine m1 'kubectl get configmap own'

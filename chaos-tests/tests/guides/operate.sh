# shellcheck shell=bash
# Machines: m1 m2 m3 w1 w2
# The machines share the real kernel. So their reboot command only leaves a file, and `play_firmware` acts out the reboot.

ALL=(m1 m2 m3 w1 w2)
for machine in "${ALL[@]}"; do
	on_machine "$machine" 'mkdir /etc/kontiki; echo "reboot-command: echo >>/run/reboots" >/etc/kontiki/config.yaml'
done
installed_cluster
on_machine m1 "echo '{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}' >audit.yaml"

kubectl create -f - >/dev/null <<'END'
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: kontiki.io/demo:1
        readinessProbe: {periodSeconds: 1, httpGet: {port: 8080}}
        lifecycle: {preStop: {sleep: {seconds: 2}}}
END
kubectl create poddisruptionbudget web --selector app=web --max-unavailable 1 >/dev/null
kubectl create service nodeport web --tcp 80:8080 --node-port 30080 >/dev/null
kubectl rollout status deployment/web --timeout=2m >/dev/null

# As behind a load balancer, the requests enter at a machine that is not about to go down.
ln -s 10.0.0.12 entry
request() { curl -fsS --max-time 5 "http://$(readlink entry):30080/"; }
eventually request
eventually curl -fsS http://10.0.0.1:30080/

# keep_trying NAME COMMAND...: counts the successes in NAME.ok, and keeps the failures in NAME.failed.
keep_trying() {
	touch "$1.failed"
	while [ ! -e finished ]; do
		if "${@:2}" >/dev/null 2>"$1.error"; then echo >>"$1.ok"; else { date && cat "$1.error"; } >>"$1.failed"; fi
		sleep 0.1
	done
}
keep_trying application request &
keep_trying api kubectl get namespace default &

VARIES='[0-9]+ bytes' run_page how-to/operate 'config set oidc-issuer-url' sso.example.com 10.0.0.254:8443
for machine in m1 m2 m3; do
	eventually on_machine "$machine" 'test -s /var/lib/kontiki/server/audit/audit.log'
done
on_machine m1 'kontiki config get audit-policy-file | cmp - audit.yaml'

# One wrong value is refused. The other one works on all masters but m3, and is taken back.
on_machine m1 '! kontiki config set enable-admission-plugins=NoSuchPlugin' 2>&1 | grep 'nothing was changed'
on_machine m3 'mkdir /var/log/audit.log'
on_machine m1 '! kontiki config set audit-log-path=/var/log/audit.log' 2>&1 | grep 'taken back: master m3'
on_machine m1 '! kontiki config get audit-log-path && kontiki config diff' | grep 'Every machine has'

# An edit on one master becomes the cluster's, and the nodes get their registries and nothing else.
on_machine m2 'kontiki install server --backup-keep 5' >/dev/null
eventually on_machine m1 'kontiki config get backup-keep | grep -x 5'
on_machine m1 "echo 'configs: {mirror.test: {auth: {username: a, password: sesame}}}' >registries.yaml
	kontiki config set private-registry=registries.yaml"
on_machine w1 'cd /var/lib/kontiki/agent/settings; grep -q sesame private-registry && ! grep -r -e oidc -e audit .'
on_machine m3 '! grep -r -l sesame /var/lib/kontiki/server/data'

# A master with inherited settings still finds the cluster's problems.
kubectl wait clusterstatus/cluster --for=condition=Operational --timeout=2m

# Reboots a machine whose reboot command has run: it stops the services as a shutdown does, and starts them under a new boot ID.
play_firmware() {
	local machine role
	while [ ! -e finished ]; do
		for machine in "${ALL[@]}"; do
			if [ -e "$machine.rebooted" ] || ! on_machine "$machine" 'test -e /run/reboots'; then continue; fi
			touch "$machine.rebooted"
			[ "$machine" != w2 ] || ln -sfn 10.0.0.1 entry
			[[ $machine = m* ]] && role=server || role=agent
			# shellcheck disable=SC2016 # The machine's shell expands them.
			on_machine "$machine" 'touch /run/kontiki-shutdown
				for pid in $(cat /run/kontiki/*.pid | jq .pid); do
					kill "$pid"
					while [ -e "/proc/$pid/exe" ]; do sleep 0.1; done
				done
				cat /proc/sys/kernel/random/uuid >/run/boot_id
				mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
				rm /run/kontiki-shutdown'
			on_machine "$machine" "kontiki install $role" >/dev/null
		done
		sleep 0.5
	done
}
play_firmware &

kubectl cordon w1 >/dev/null
run_page how-to/operate 'kontiki reboot --status'
for machine in "${ALL[@]}"; do
	on_machine "$machine" 'wc -l </run/reboots | grep -x 1'
done
[ "$(kubectl get nodes --field-selector spec.unschedulable=true -o name)" = node/w1 ]

containers=$(field pods '..containerID')
on_machine m1 'kontiki restart' | grep 'The restart is complete'
has pods '..containerID' "$containers"

touch finished
wait
cat application.failed api.failed
[ -s application.ok ] && [ -s api.ok ] && [ ! -s application.failed ] && [ ! -s api.failed ]

# shellcheck shell=bash
# The steps of the tests of VolumeRestores. They need those of steps.sh.

# replicas COUNT: the StatefulSet `db`. Each pod has two claims, and needs a node of its own that has the label `db`.
replicas() {
	local claim='spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}' index
	create <<<"{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {replicas: $1, selector: {matchLabels: {app: db}},
    volumeClaimTemplates: [{metadata: {name: data}, $claim}, {metadata: {name: log}, $claim}],
    template: {metadata: {labels: {app: db}}, spec: {terminationGracePeriodSeconds: 1, nodeSelector: {db: here},
      affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [
        {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: db}}}]}},
      containers: [{name: c, image: 'busybox:1', command: [sleep, '9999'],
        volumeMounts: [{name: data, mountPath: /data}, {name: log, mountPath: /log}]}]}}}}"
	for ((index = 0; index < $1; index++)); do
		eventually inside "db-$index" "echo $index >/data/note; echo $index >/log/note"
	done
}

has_notes() { eventually prints "db-$1" 'cat /data/note /log/note' "$1 $1"; }
reports() { kubectl get volumerestores -o 'jsonpath={.items[*].status.conditions[0].message}' | grep -F -- "$1"; }

# a_move_takes_all_claims_and_outlives_its_terminal NODE OTHER
a_move_takes_all_claims_and_outlives_its_terminal() {
	local pod
	kubectl label node "$1" db=here
	replicas 1
	pod=$(field pod/db-0 .metadata.uid)
	refused 'cannot shrink' kontiki volume move data-db-0 --size 10Mi
	refused 'could not run after the move' kontiki volume move data-db-0
	has pod/db-0 .metadata.uid "$pod"

	kubectl label node "$2" db=here
	kontiki volume move data-db-0 --size 24Mi >/dev/null 2>&1 &
	POLL=0.1 eventually reports 'backing up'
	kill -HUP $!
	eventually has pod/db-0 .spec.nodeName "$2"
	has_notes 0
	has pvc/data-db-0 .status.capacity.storage 24Mi
	eventually unlisted " $1 "
}

# a_new_namespace_gets_old_data_only_from_an_administrator: after the move, whose backups it uses.
a_new_namespace_gets_old_data_only_from_an_administrator() {
	create <<<"{apiVersion: kontiki.io/v1, kind: VolumeRestore, metadata: {name: copy},
	  spec: {mode: Fill, namespace: copy, sourceNamespace: default, claims: [{name: log-db-0}]}}"
	in_namespace copy claim log-db-0 local 'dataSourceRef: {apiGroup: kontiki.io, kind: VolumeRestore, name: copy}'
	claim data-db-0 local 'dataSourceRef: {apiGroup: kontiki.io, kind: VolumeRestore, name: copy}'
	pod reader log-db-0
	eventually prints reader 'cat /v/note' 0
	eventually has volumerestore/copy .status.step Succeeded
	eventually told data-db-0 'ask an administrator'
	# restic has fractions of a second, but the masters list whole ones.
	same "$(kubectl get --raw /kontiki-volume-backups/v1 | grep -oP '"time": *"[-0-9]+T[:0-9]+\K[^"]*' | sort -u)" Z
}

# back_up_replicas NODE...: one on each.
back_up_replicas() {
	local name
	kubectl label node "$@" db=here
	replicas $#
	for name in $(kubectl get pvc -o name); do kontiki volume backup "${name#*/}"; done
}

# a_cancelled_move_is_undone SPARE: a node that may take the pod.
a_cancelled_move_is_undone() {
	local node
	node=$(field pod/db-0 .spec.nodeName)
	kubectl label node "$1" db=here
	kontiki volume move data-db-0 >moved 2>&1 &
	POLL=0.1 eventually has pod/db-0 .spec.nodeName "$1"
	kill -TERM $!
	wait $! || true
	grep 'is unchanged' moved
	has_notes 0
	has pod/db-0 .spec.nodeName "$node"
	eventually unlisted restore-
	kubectl label node "$1" db-
}

# lost_replicas_wait_for_machines SPARE NODE...: these were lost with both replicas, and only SPARE may take one.
lost_replicas_wait_for_machines() {
	kubectl label node "$1" db=here
	kubectl delete node "${@:2}"
	eventually has pvc/data-db-0 '.status.conditions[?(@.type=="VolumeNodeLost")].status' True
	setsid kontiki volume restore --lost >restored 2>&1 &
	has_notes 0
	eventually grep 'anti-affinity' restored
	has pvc/data-db-0 '.status.conditions[?(@.type=="VolumeNodeLost")]' ''
}

# the_last_replica_gets_a_machine NODE
the_last_replica_gets_a_machine() {
	kubectl label node "$1" db=here
	has_notes 1
	eventually grep 'default/log-db-1 has its backup' restored
}

# A claim that was created again gets the data of its predecessor only when that is asked for, and grows to hold it.
a_new_claim_is_offered_the_old_backups() {
	local backup
	claim notes local
	pod writer notes
	eventually inside writer 'echo kept >/v/note; head -c 24m /dev/urandom >/v/large'
	kontiki volume backup notes
	kubectl delete pod/writer pvc/notes
	SIZE=8Mi claim notes local
	pod writer notes
	up writer
	refused 'but an earlier claim' kontiki volume restore notes
	kontiki volume backup notes
	backup=$( (kontiki volume restore notes 2>&1 || true) | awk '/from an earlier claim/ { print $2 }')
	kubectl delete pod writer
	kontiki volume restore notes --backup "$backup"
	kontiki volume move notes --to "$(listed default/notes | awk '{ print $2 }')"
	pod reader notes
	eventually prints reader 'cat /v/note' kept
	has pvc/notes .status.capacity.storage 32Mi
}

# in_namespace NAME COMMAND...
in_namespace() {
	kubectl create namespace "$1"
	kubectl config set-context --current --namespace "$1"
	eventually kubectl get serviceaccount default
	"${@:2}"
}

a_later_owner_of_a_namespace_inherits_nothing() {
	in_namespace team claim notes local
	pod writer notes
	eventually inside writer 'echo secret >/v/note'
	kontiki volume backup -n team notes
	kubectl delete namespace team
	in_namespace team claim notes local 'dataSourceRef: {apiGroup: backup.kontiki.io, kind: VolumeBackup, name: notes}'
	pod reader notes
	eventually told notes 'belong to an earlier namespace'
	has pvc/notes .status.phase Pending

	kubectl delete pod/reader pvc/notes
	create <<<"{apiVersion: kontiki.io/v1, kind: VolumeRestore, metadata: {name: team}, spec: {mode: Fill, namespace: team, claims: [{name: notes}]}}"
	claim notes local 'dataSourceRef: {apiGroup: kontiki.io, kind: VolumeRestore, name: team}'
	eventually has volumerestore/team .status.step Succeeded
	pod reader notes
	eventually prints reader 'cat /v/note' secret
}

# shellcheck shell=bash
# The steps of the tests of volumes. Each runs on a master, and the tests cause the faults between them.
set -Eeuo pipefail
trap 'echo "failed at line $LINENO: $BASH_COMMAND"; [ "$BASH_SUBSHELL" != 0 ] || kubectl get events --field-selector type=Warning 2>/dev/null | tail -n 15' ERR

# print_page PAGE 'WORDS' [EXAMPLE ACTUAL]...: prints the one code block of a guide or tutorial that has these words, with its examples
# replaced. testing/tests/tidy/docs.rs looks for the calls of this function and the next.
print_page() {
	local block
	block=$(awk -v words="$2" '
		/^ *```/ { if (indent && index(block, words)) { found++; printf "%s", block }; indent = indent ? 0 : index($0, "`"); block = ""; next }
		indent { block = block substr($0, indent) "\n" }
		END { exit found != 1 }' "${BASH_SOURCE[0]%/*}/../../../docs/$1.md") || { echo "$1 needs exactly one block with '$2'" >&2 && return 1; }
	while shift 2 && [ $# -gt 0 ]; do block=${block//"$1"/"$2"}; done
	echo "$block"
}

# Runs such a block in this shell. Inside a condition, only the failure of its last command counts.
# A block with prompts is also held to the output that it shows: see ../guides/README.md.
run_page() {
	local commands prompt='^[a-z0-9]*\$ '
	commands=$(print_page "$@") || return
	if [[ $commands =~ $prompt ]]; then
		# shellcheck source=chaos-tests/tests/guides/console.sh
		. "${BASH_SOURCE[0]%/*}/../guides/console.sh"
		run_console "$@"
	else
		eval "$commands"
	fi
}

# same ACTUAL EXPECTED
same() { [ "$1" = "$2" ] || { echo "expected '$2', found '$1'" && false; }; }

# Each attempt costs CPU time, so the pauses grow from 0.2 s to 1 s, unless POLL sets them.
eventually() {
	local deadline=$((SECONDS + ${PATIENCE:-150})) output tenths=0
	until output=$("$@" 2>&1); do
		[ $SECONDS -lt $deadline ] || { echo "$output" && return 1; }
		tenths=$((tenths < 10 ? tenths + 2 : 10))
		sleep "${POLL:-$((tenths / 10)).$((tenths % 10))}"
	done
}

# refused TEXT COMMAND...
refused() {
	local output
	! output=$("${@:2}" 2>&1) || { echo "it has succeeded: $output" && return 1; }
	grep -qF -- "$1" <<<"$output" || { echo "no '$1' in: $output" && false; }
}

create() { sed '1i ---' | kubectl create --validate=false -f - >/dev/null; }
field() { kubectl get "$1" -o "jsonpath={$2}"; }
has() { same "$(field "$1" "$2")" "$3"; }

# watch_for OBJECT PATH VALUE: one watch costs less than many attempts. It never fails, so a check has to follow it.
watch_for() { kubectl wait "$1" "--for=jsonpath={$2}=$3" --timeout=20s >/dev/null 2>&1 || true; }

told() { kubectl get events --field-selector "involvedObject.name=$1" | grep -F -- "$2"; }
inside() { kubectl exec "$1" -- sh -c "$2"; }
prints() { same "$(inside "$1" "$2" | xargs)" "$3"; }
listed() { kontiki volume list | grep -E -- "$1"; }
unlisted() { ! listed "$1"; }

# kill_and_restart ROLE PID: the kernel frees the ports some time after the signal.
kill_and_restart() {
	kill -KILL "$2"
	eventually eval "! ss -tlnH sport = :$([ "$1" = agent ] && echo 10250 || echo 6443) | grep ."
	kontiki install "$1"
}

# claim NAME CLASS [FIELDS] [METADATA]
claim() {
	create <<<"{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: $1, ${4:-}},
    spec: {storageClassName: $2, accessModes: [${MODE:-ReadWriteOnce}], resources: {requests: {storage: ${SIZE:-32Mi}}}, ${3:-}}}"
}

# The class `wrapped`, whose large volumes get a wrapper without a schedule.
wrapping_class() {
	create <<<"{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: wrapped}, provisioner: local.kontiki.io,
	  parameters: {wrap: 'true'}, volumeBindingMode: WaitForFirstConsumer}"
}

# pod NAME CLAIM [FIELDS] [USE]: with the claim at /v.
pod() {
	local use='volumeMounts: [{name: v, mountPath: /v}]'
	create <<<"{apiVersion: v1, kind: Pod, metadata: {name: $1}, spec: {terminationGracePeriodSeconds: 0, ${3:+$3,}
    volumes: [{name: v, persistentVolumeClaim: {claimName: $2}}],
    containers: [{name: c, image: 'busybox:1', command: [sleep, '9999'], ${4:-$use}}]}}"
}

on() { echo "nodeSelector: {kubernetes.io/hostname: $1}"; }

# up POD...: waits until commands run in them.
up() {
	local name
	for name; do
		watch_for "pod/$name" .status.phase Running
		eventually inside "$name" true
	done
}

# counter NAME CLASS: a StatefulSet that writes each number to the file `a` and then to `b`. So `b` is never ahead of `a`.
# It slows down once there is a file `calm`.
counter() {
	# shellcheck disable=SC2016 # for the container's shell
	local loop='trap exit TERM; n=$(cat /v/a | wc -l); while n=$((n+1)); do echo $n >>/v/a; sync -d /v/a; echo $n >>/v/b; usleep 5000; [ ! -e /v/calm ] || usleep 200000; done'
	claim "$1" "$2"
	create <<<"{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: $1}, spec: {selector: {matchLabels: {app: $1}}, template: {
    metadata: {labels: {app: $1}, annotations: {backup.kontiki.io/before: 'echo before >>/v/hooks', backup.kontiki.io/after: 'echo after >>/v/hooks'}},
    spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: $1}}],
      containers: [{name: c, image: 'busybox:1', command: [sh, -c, '$loop'], volumeMounts: [{name: v, mountPath: /v}]}]}}}}"
	watch_for "statefulset/$1" .status.readyReplicas 1
	eventually inside "$1-0" 'test -s /v/b'
}

# shellcheck disable=SC2016 # for the container's shell
shows_one_moment() { inside "$1" 'test -s /v/a && test $(wc -l </v/a) -ge $(wc -l </v/b)'; }

# take_snapshot CLAIM: it gets the claim's name.
take_snapshot() {
	create <<<"{apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshot, metadata: {name: $1},
	  spec: {source: {persistentVolumeClaimName: $1}}}"
	watch_for "volumesnapshot/$1" .status.readyToUse true
	eventually has "volumesnapshot/$1" .status.readyToUse true
}

# A counter at full speed is expensive, so each starts just before its copy, and is slowed down right after it.
snapshots_and_clones() {
	local device='volumeDevices: [{name: v, devicePath: /dev/v}]'
	kontiki volume enable-snapshots
	SIZE=1Mi claim raw local 'volumeMode: Block'
	pod raw raw '' "$device"
	up raw
	inside raw 'echo first >/dev/v'
	take_snapshot raw
	inside raw 'echo later >/dev/v'

	counter files local
	inside files-0 'echo first >/v/note; chown 7:8 /v/note; ln -s /etc /v/link'
	take_snapshot files
	inside files-0 'echo later >/v/note; touch /v/calm'

	counter tree local-path
	claim clone local-path 'dataSource: {kind: PersistentVolumeClaim, name: tree}'
	pod clone clone
	up clone
	inside tree-0 'touch /v/calm'

	local snapshot='dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name'
	SIZE=64Mi claim earlier local "$snapshot: files}"
	SIZE=1Mi claim earlier-raw local "volumeMode: Block, $snapshot: raw}"
	SIZE=16Mi claim small local "$snapshot: files}"
	pod earlier earlier
	pod earlier-raw earlier-raw '' "$device"
	up earlier earlier-raw
	prints earlier 'cat /v/note; stat -c %u:%g /v/note; readlink /v/link' 'first 7:8 /etc'
	inside earlier 'dd if=/dev/zero of=/v/large bs=1M count=48'
	prints earlier-raw 'head -n 1 /dev/v' first
	shows_one_moment earlier
	shows_one_moment clone
	eventually told small 'request at least 32Mi'

	kubectl delete volumesnapshots --all --wait=false
	kubectl delete pod raw earlier earlier-raw clone
	kubectl delete pvc raw earlier earlier-raw clone small --wait=false
	eventually unlisted 'snapshot|raw|earlier|clone'
	prints files-0 'cat /v/note' later
}

# backup_restore_and_move LOCATION: after snapshots_and_clones.
backups_are_objects_of_the_tenant() {
	local backup
	kubectl create rolebinding tenant --clusterrole admin --user tenant >/dev/null
	backup=$(eventually kubectl --as tenant get volumebackups && kubectl --as tenant get volumebackups -o 'jsonpath={.items[0].metadata.name}')
	has "volumebackup/$backup" '.status.conditions[0].reason' Saved
	eventually has volumebackuppolicy/files '.status.conditions[0].status' True
	refused 'unknown field "spec.evry"' kubectl --as tenant apply -f - \
		<<<$'---\n{apiVersion: kontiki.io/v1, kind: VolumeBackupPolicy, metadata: {name: tree}, spec: {evry: 1h}}'
	claim copy local "dataSourceRef: {apiGroup: kontiki.io, kind: VolumeBackup, name: $backup}"
	pod copy copy
	watch_for pod/copy .status.phase Running
	eventually prints copy 'cat /v/note' later
	kubectl delete pod/copy pvc/copy --wait=false >/dev/null
	same "$(kubectl --as tenant get kontiki 2>&1 >/dev/null)" ''
}

# An attempt that fails after its upload leaves a snapshot without a tag.
a_failed_attempt_expires_no_backup() {
	local -x RESTIC_REPOSITORY=$1/volumes/default/files RESTIC_PASSWORD
	RESTIC_PASSWORD=$(kontiki volume password files)
	kubectl annotate pvc files backup.kontiki.io/keep=2 backup.kontiki.io/keep-daily=0 >/dev/null
	restic --quiet --no-cache backup --host "$(field pvc/files .metadata.uid)" --stdin <<<failed
	kontiki volume backup files
	same "$(kontiki volume backups files | grep -cE '^[0-9a-f]{8} ')" 2
	same "$(restic --quiet --no-cache list snapshots | wc -l)" 2
}

backup_restore_and_move() {
	local node other count
	mv "$1" "$1.away"
	refused 'create or mount the directory' kontiki volume backup files
	mv "$1.away" "$1"
	inside files-0 'truncate -s 64M /v/sparse; echo end >>/v/sparse'
	kontiki volume backup files
	prints files-0 'cat /v/hooks' 'before after'
	same "$(RESTIC_PASSWORD=$(kontiki volume password files) restic -r "$1/volumes/default/files" dump latest /data/note)" later

	inside files-0 'echo spoiled >/v/note'
	backups_are_objects_of_the_tenant
	refused 'has no such backup' kontiki volume restore files --backup 00000000
	prints files-0 'cat /v/note' spoiled
	kontiki volume restore files
	eventually prints files-0 'cat /v/note /v/hooks; stat -c %u:%g /v/note' 'later before 7:8'
	prints files-0 'tail -c 4 /v/sparse; stat -c %s /v/sparse' 'end 67108868'
	eventually listed 'default/restore-.* Released'
	a_failed_attempt_expires_no_backup "$1"

	node=$(field pod/tree-0 .spec.nodeName) other=$(kubectl get nodes -o name | cut -d/ -f2 | grep -vx "$node")
	count=$(inside tree-0 'wc -l </v/b')
	kontiki volume move tree
	eventually has pod/tree-0 .spec.nodeName "$other"
	eventually inside tree-0 "test \$(wc -l </v/b) -gt $count"
	eventually unlisted "tree +$node"
}

back_up_a_note() {
	claim notes local
	pod writer notes
	up writer
	inside writer 'echo kept >/v/note'
	kontiki volume backup notes
	kubectl delete pod writer
}

# restore_the_note NODE: after back_up_a_note, and the loss of that node.
restore_the_note() {
	kubectl delete node "$1" --ignore-not-found
	kontiki volume restore --lost
	pod reader notes
	watch_for pod/reader .status.phase Running
	eventually prints reader 'cat /v/note' kept
}

# How testing/fixtures/format-5 was written.
write_the_fixture() {
	claim files local
	SIZE=1Mi claim raw local 'volumeMode: Block'
	pod files files
	pod raw raw '' 'volumeDevices: [{name: v, devicePath: /dev/v}]'
	up files raw
	inside files 'echo kept >/v/note; chown 7:8 /v/note; ln -s note /v/link'
	inside raw 'echo kept >/dev/v'
	kontiki volume backup files
	kontiki volume backup raw
}

restore_the_fixture() {
	local backup='dataSourceRef: {apiGroup: backup.kontiki.io, kind: VolumeBackup, name'
	eventually kubectl get serviceaccount/default storageclass/local
	claim files local "$backup: files}"
	SIZE=1Mi claim raw local "volumeMode: Block, $backup: raw}"
	pod files files
	pod raw raw '' 'volumeDevices: [{name: v, devicePath: /dev/v}]'
	up files raw
	prints files 'cat /v/link; stat -c %u:%g /v/note' 'kept 7:8'
	prints raw 'head -n 1 /dev/v' kept
}

is_intact() { inside "$1" 'cd /v && sha256sum -c sum'; }

# large_volume: 60 MiB that do not compress, in the claim `large`, and a snapshot of it.
large_volume() {
	kontiki volume enable-snapshots
	SIZE=80Mi claim large local
	pod large large
	up large
	inside large 'cd /v && head -c 60m /dev/urandom >file && sha256sum file >sum && sync'
	take_snapshot large
}

# copy_of_large NAME SOURCE: a claim and its pod, which fails if it ever sees incomplete data.
copy_of_large() {
	SIZE=80Mi claim "$1" local "dataSourceRef: {$2, name: large}"
	pod "$1" "$1" "restartPolicy: Never, initContainers: [{name: check, image: 'busybox:1',
	  command: [sh, -c, 'cd /v && sha256sum -c sum'], volumeMounts: [{name: v, mountPath: /v}]}]"
}

# database CLASS [ANNOTATIONS]: PostgreSQL, whose only client is `insert`.
database() {
	SIZE=512Mi claim db "$1"
	create <<<"{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {selector: {matchLabels: {app: db}}, template: {
    metadata: {labels: {app: db}, annotations: {${2:-}}}, spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: db}}],
      containers: [{name: db, image: 'postgresql:1', env: [{name: POSTGRES_PASSWORD, value: test}],
        volumeMounts: [{name: v, mountPath: /var/lib/postgresql}]}]}}}}"
	create <<<"{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {selector: {app: db}, ports: [{port: 5432}]}}"
	eventually inside db-0 'test -e /var/lib/postgresql/data/PG_VERSION'
	eventually inside db-0 'sync; psql -h /tmp -U postgres -c "create table if not exists rows (id serial primary key, node text)"'
}

# insert NODE: a pod there prints the ID of each committed row.
insert() {
	local sql='insert into rows default values returning id'
	create <<<"{apiVersion: v1, kind: Pod, metadata: {name: insert}, spec: {nodeName: $1, terminationGracePeriodSeconds: 0, containers: [{
    name: c, image: 'postgresql:1', env: [{name: PGPASSWORD, value: test}, {name: PGCONNECT_TIMEOUT, value: '2'}],
    command: [bash, -c, 'while :; do yes \"$sql; select pg_sleep(0.02) limit 0;\" | timeout 3 stdbuf -oL psql -h db -U postgres -Atq 2>/dev/null; done']}]}}"
	more_rows
}

committed() { kubectl logs insert | grep -E '^[0-9]+$' || true; }
has_rows() { [ "$(committed | wc -l)" -ge "$1" ]; }
more_rows() { eventually has_rows $(($(committed | wc -l) + 50)); }
query() { inside db-0 "psql -h /tmp -U postgres -Atq -c '$1'"; }

# none_is_lost FILE: with the IDs of committed rows.
none_is_lost() {
	eventually query 'select 1'
	test -s "$1"
	same "$(sort "$1" | uniq -d)" ''
	same "$(comm -23 <(sort "$1") <(query 'select id from rows' | sort))" ''
}

runs_elsewhere() { [ "$(field pod/db-0 .spec.nodeName)" != "$1" ] && inside db-0 true; }

# claims_are_shared_and_handed_over CLASS DIRECTORY NODE OTHER: the directory shows the volumes on a server.
claims_are_shared_and_handed_over() {
	local volume
	MODE=ReadWriteMany claim many "$1"
	claim once "$1"
	pod one many "$(on "$3")"
	pod two many "$(on "$4")"
	pod first once "$(on "$3")"
	up one two first
	inside one 'echo shared >/v/file'
	prints two 'cat /v/file' shared
	volume=$(field pvc/many .spec.volumeName)
	same "$(cat "$2/$volume/file")" shared

	pod second once "$(on "$4")"
	eventually told second 'Multi-Attach error'
	inside first 'echo handed-over >/v/file'
	kubectl delete pod first --grace-period=1
	eventually prints second 'cat /v/file' handed-over
}

# shared_claims CLASS DIRECTORY NODE OTHER: the same, for a class that has quotas and allows expansion.
shared_claims() {
	claims_are_shared_and_handed_over "$@"
	eventually prints one "df -m /v | awk 'END { print \$(NF-4) }'" 32
	kubectl patch pvc many -p '{"spec": {"resources": {"requests": {"storage": "64Mi"}}}}'
	eventually has pvc/many .status.capacity.storage 64Mi
	eventually prints one "df -m /v | awk 'END { print \$(NF-4) }'" 64
}

# after_a_dead_client DIRECTORY NODE: the test has killed the FUSE daemons on the node of the pod `one`.
after_a_dead_client() {
	local kept deleted
	pod three many "$(on "$2")"
	watch_for pod/three .status.phase Running
	eventually prints three 'cat /v/file' shared
	eventually told one VolumeRemounted

	kept=$(field pvc/once .spec.volumeName) deleted=$(field pvc/many .spec.volumeName)
	kubectl patch pv "$kept" -p '{"spec": {"persistentVolumeReclaimPolicy": "Retain"}}'
	kubectl delete pod one two three second --grace-period=1
	kubectl delete pvc many once
	kubectl wait --for=delete "pv/$deleted" --timeout=150s
	kubectl delete pv "$kept"
	test ! -e "$1/$deleted"
	same "$(cat "$1/$kept/file")" handed-over
}

# mistakes_in_classes SERVER
mistakes_in_classes() {
	class() { create <<<"{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: $1}, provisioner: shared.kontiki.io, parameters: {$2}}"; }
	class typo "type: glusterfs, server: $1, path: data"
	class missing "type: glusterfs, servers: $1, path: missing"
	claim typo typo
	claim missing missing
	eventually told typo 'remove the parameter "server"'
	eventually told missing 'check that the server runs'
	kubectl delete pvc typo missing
}

# before_the_cluster_backup: both claims will be deleted afterwards, and `gone` will be erased from the trash.
before_the_cluster_backup() {
	claim gone local
	claim trashed local
	pod gone gone "$(on w1)"
	pod trashed trashed "$(on w1)"
	up gone trashed
	kubectl create cronjob charge --image=busybox:1 --schedule='0 0 29 2 *' -- true
	kontiki backup key >/root/key
	kontiki backup save
}

after_the_cluster_backup() {
	inside trashed 'echo kept >/v/file'
	kubectl delete pod gone trashed
	kubectl delete pvc gone trashed
	claim newer local
	pod newer newer "$(on w1)"
	up newer
	inside newer 'echo kept >/v/file'
	eventually unlisted 'gone|trashed'
	kontiki volume erase default/gone
}

after_the_cluster_restore() {
	eventually told gone "the volume's data was deleted with its claim"
	eventually prints trashed 'cat /v/file' kept
	eventually listed 'default/newer .* orphaned'
	eventually told w1 OrphanedVolumes
	kontiki volume adopt "$(listed default/newer | awk '{ print $NF }')"
	claim newer local
	pod newer newer
	watch_for pod/newer .status.phase Running
	eventually prints newer 'cat /v/file' kept
}

# A pod that ignores SIGTERM is deleted by force, and its successor is on the same node.
no_second_writer_beside_an_orphan() {
	local template="metadata: {name: NAME}, spec: {terminationGracePeriodSeconds: 5, volumes: [{name: v, persistentVolumeClaim: {claimName: solo}}],
    containers: [{name: c, image: 'busybox:1', volumeMounts: [{name: v, mountPath: /v}],
      command: [sh, -c, 'while echo NAME >>/v/log; do usleep 20000; done']}]}"
	claim solo local
	create <<<"{apiVersion: v1, kind: Pod, ${template//NAME/orphan}}"
	up orphan
	kubectl delete pod orphan --force 2>/dev/null
	create <<<"{apiVersion: v1, kind: Pod, ${template//NAME/successor}}"
	eventually inside successor "test \$(grep -c successor /v/log) -gt 20"
	prints successor 'uniq /v/log' 'orphan successor'
}

# shellcheck shell=bash
# The steps of the tests of `kontiki backup restore-namespace`. They need those of steps.sh.

# More levels than serde_json reads.
DEEP=$(printf '[%.0s' {1..150})1$(printf ']%.0s' {1..150})

kubectl() { command kubectl --namespace "${NS:-shop}" "$@"; }
restore() { timeout 150 kontiki backup restore-namespace shop "$@"; }

# says TEXT COMMAND...
says() {
	local output
	if output=$("${@:2}" 2>&1) && grep -qF -- "$1" <<<"$output"; then return; fi
	echo "a failure, or no '$1' in: $output" && false
}

define_widgets() {
	create <<<'{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: widgets.example.com}, spec: {
    group: example.com, scope: Namespaced, names: {plural: widgets, kind: Widget}, versions: [{name: v1, served: true, storage: true,
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}'
	eventually kubectl get widgets
}

# apply_settings VALUE
apply_settings() {
	kubectl apply --server-side --validate=false --field-manager helm -f - \
		<<<"{\"apiVersion\": \"v1\", \"kind\": \"ConfigMap\", \"metadata\": {\"name\": \"settings\"}, \"data\": {\"a\": \"$1\"}}"
}

# The claim `kept` has no backup, and its volume is retained.
open_the_shop() {
	kubectl create namespace shop
	define_widgets
	create <<<'{apiVersion: example.com/v1, kind: Widget, metadata: {name: blue}, spec: {size: 3}}'
	kubectl patch widget blue --type merge -p "{\"spec\": {\"deep\": $DEEP}}"
	create <<<"{apiVersion: v1, kind: Secret, stringData: {password: hunter2}, metadata: {name: db,
    ownerReferences: [{apiVersion: example.com/v1, kind: Widget, name: blue, uid: $(field widget/blue .metadata.uid)}]}}"
	create <<<'{apiVersion: v1, kind: Service, metadata: {name: db},
    spec: {type: NodePort, selector: {app: db}, ports: [{port: 80, nodePort: 30080}]}}'
	apply_settings 1
	eventually kubectl patch serviceaccount default -p '{"imagePullSecrets": [{"name": "registry"}]}'
	create <<<'{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {selector: {matchLabels: {app: db}},
    persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete},
    volumeClaimTemplates: [{metadata: {name: v}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}}],
    template: {metadata: {labels: {app: db}}, spec: {terminationGracePeriodSeconds: 0, containers: [{name: c, image: "busybox:1",
      command: [sleep, "9999"], envFrom: [{secretRef: {name: db}}], volumeMounts: [{name: v, mountPath: /v}]}]}}}}'
	claim kept local-path
	pod bare kept
	up db-0 bare
	inside db-0 'echo orders >/v/note'
	kubectl patch pv "$(field pvc/kept .spec.volumeName)" -p '{"spec": {"persistentVolumeReclaimPolicy": "Retain"}}'
	kontiki volume backup -n shop v-db-0
	kontiki backup save
}

the_shop_is_open() {
	# shellcheck disable=SC2016 # for the container's shell
	eventually prints db-0 'cat /v/note; echo $password' 'orders hunter2'
	has widget/blue .spec.size 3
	[ "$(field widget/blue .spec.deep)" = "$DEEP" ]
	has secret/db '.metadata.ownerReferences[*].uid' "$(field widget/blue .metadata.uid)"
	has pvc/v-db-0 '.metadata.ownerReferences[*].uid' "$(field statefulset/db .metadata.uid)"
	has serviceaccount/default '.imagePullSecrets[0].name' registry
	apply_settings 2
}

no_backup_is_chosen_in_doubt() {
	local name=01-01T00-00-00Z-0000000000000001-m1.tar.age
	cp -r /var/lib/kontiki/server/backups doubtful
	touch "doubtful/2999-$name"
	refused 'dated in the future' restore --dry-run --from "$PWD/doubtful"
	mv "doubtful/2999-$name" "doubtful/2000-$name"
	refused 'may hold an earlier namespace' restore --dry-run --from "$PWD/doubtful"
}

# The cordon keeps the claim waiting.
a_restore_loses_its_request() {
	kubectl cordon m1
	refused 'keep the claim, and repeat the command' restore &
	eventually kubectl get pod db-0
	kubectl delete volumerestores --all
	wait $!
	kubectl uncordon m1
}

spoil_the_backups() {
	cp -a "$SAFE/volumes/shop/v-db-0/data" packs
	find "$SAFE/volumes/shop/v-db-0/data" -type f -exec shred --exact --iterations 1 {} +
}

mend_the_backups() { cp -a packs/. "$SAFE/volumes/shop/v-db-0/data" && rm -r packs; }

# Neither claim has a backup of its own yet.
the_backup_that_filled_a_claim_restores_it() {
	local NS
	kontiki backup rehearse --allow-partial | tee printed
	grep -E '^shop/v-db-0 .* verified' printed
	grep -E 'NO backup.*copy/v-db-0' printed
	for NS in shop copy; do
		inside db-0 'echo spoiled >/v/note'
		kontiki volume restore -n $NS v-db-0
		eventually prints db-0 'cat /v/note' orders
	done
	spoil_the_backups
	refused 'the backup is damaged' kontiki backup rehearse --allow-partial
	refused 'with --backup CLAIM=ID' restore --as third --empty kept --exclude pods/bare
	kubectl delete namespace third --wait=false
	mend_the_backups
}

a_deleted_namespace_returns() {
	local address
	address=$(field service/db .spec.clusterIP)
	inside bare 'echo newer >/v/note'
	kubectl delete namespace shop
	kontiki backup save
	refused 'holds a namespace shoq' kontiki backup restore-namespace shoq
	says 'Data of the claim v-db-0: its volume in the trash' restore --dry-run
	kontiki volume erase shop/v-db-0
	says 'Data of the claim v-db-0: the backup' restore --dry-run
	refused 'give --empty kept' restore --as copy
	refused NotFound kubectl get namespace shop
	refused NotFound kubectl get namespace copy

	no_backup_is_chosen_in_doubt
	a_restore_loses_its_request
	restore --dry-run
	restore
	the_shop_is_open
	eventually prints bare 'cat /v/note' newer
	same "$(field service/db '.spec.clusterIP}:{.spec.ports[0].nodePort')" "$address:30080"
	says 'Created 0 objects' restore
	has configmap/settings .data.a 2

	says 'cannot have its' restore --as copy --empty kept --exclude pods/bare
	NS=copy the_shop_is_open
}

a_later_namespace_inherits_nothing() {
	local deleted
	deleted=$(field namespace/shop .metadata.uid)
	kubectl delete namespace shop
	kubectl create namespace shop
	eventually kubectl get serviceaccount default
	claim stolen local 'dataSourceRef: {apiGroup: backup.kontiki.io, kind: VolumeBackup, name: v-db-0}'
	pod stolen stolen
	eventually told stolen 'earlier namespace'
	has pvc/stolen .status.phase Pending
	refused "$deleted  (created at" restore
	refused 'another namespace has the name shop' restore --uid "$deleted"
	refused 'check the name and --uid' restore --uid 7

	eventually says shop/v-db-0 kontiki volume trash
	claim v-db-0 local
	pod tenant v-db-0
	up tenant
	prints tenant 'ls /v' ''
	refused 'whoever has its name next' kontiki volume recover shop/v-db-0
	kontiki volume recover shop/v-db-0 --claim shop/found
	claim found local
	pod found found
	eventually prints found 'cat /v/note' orders
}

# Neither its objects nor its data are in any backup.
a_young_namespace_returns_as_it_was_deleted() {
	local NS=young
	kubectl create namespace young
	eventually kubectl get serviceaccount default
	claim data local-path
	pod app data
	up app
	inside app 'echo last >/v/note'
	kubectl delete namespace young
	kontiki backup restore-namespace young
	eventually prints app 'cat /v/note' last
}

# the_shop_returns_to_a_new_cluster RECOVERY_KEY S3_ENDPOINT S3_CREDENTIALS
the_shop_returns_to_a_new_cluster() {
	local actual=(admin.conf ~/.kube/config recovery.key "$1 --empty kept" https://s3.example.com "$2" s3.env "$3")
	kontiki backup save
	refused 'encrypted to another key' restore
	refused 'give --empty kept' restore --recovery-key "$1"
	set -- --recovery-key "$1" --empty kept
	says 'Data of the claim v-db-0: the backup' restore "$@" --dry-run
	refused 'does not serve widgets.example.com' restore "$@"
	define_widgets
	kontiki backup save
	run_page how-to/restore-a-namespace '--kubeconfig' "${actual[@]}"
	the_shop_is_open
	kontiki volume backup -n shop v-db-0
}

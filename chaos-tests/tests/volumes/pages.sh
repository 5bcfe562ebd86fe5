# shellcheck shell=bash
# The steps of slow/pages.rs, which take their commands from the manual. They need those of steps.sh.

TREE=${BASH_SOURCE[0]%/*}/../../..

backups_go_to_s3() {
	kontiki backup key >recovery.key
	print_page how-to/back-up-and-restore 'AWS_ACCESS' ID=... ID=test-key KEY=... KEY=test-secret >/etc/kontiki/s3
	chmod 600 /etc/kontiki/s3
	kontiki install server --backup-to "s3://backups/prod?endpoint=$ENDPOINT" --backup-credentials /etc/kontiki/s3
	kontiki backup save
}

has_note() { eventually prints "$1" 'cat /v/note' "$2"; }

a_volume_is_saved_and_restored() {
	kubectl cordon m1
	counter data local
	kubectl uncordon m1
	inside data-0 'touch /v/calm; echo saved >/v/note'
	# Doctor's exit code depends on the machine that runs the test.
	run_page how-to/node-loss 'nodeLoss' >printed || true
	grep 'default/data has no backup' printed
	VARIES='pvc-\S+' run_page how-to/volume-backups 'kubectl annotate'
	print_page how-to/volume-backups 'VolumeBackupPolicy' | kubectl apply -f -
	kubectl wait --for=condition=Ready volumebackup/before-migration --timeout=3m
	VARIES='restore-\S+' run_page how-to/volume-backups 'volume restore data'
	# How long it takes, and how large the counter's files are.
	VARIES='\d+ +\d+(?= +verified)' run_page how-to/volume-backups 'rehearse'
	(
		set -a
		# shellcheck source=/dev/null
		. /etc/kontiki/s3
		run_page how-to/volume-backups 'RESTIC_PASSWORD' https://s3.example.com "$ENDPOINT"
	)
	same "$(cat data/note)" saved
	run_page how-to/volume-backups 'add-key' old-recovery.key "$TREE/testing/fixtures/format-4/recovery.key"
}

a_volume_is_copied() {
	print_page how-to/volume-backups 'dataSourceRef' 1Gi 32Mi | kubectl create -f -
	pod copy copy
	has_note copy saved
	kubectl create namespace shop
	print_page how-to/volume-backups 'mode: Fill' | kubectl create -f -
	(
		# shellcheck disable=SC2317 # the steps call it
		kubectl() { command kubectl --namespace shop "$@"; }
		eventually kubectl get serviceaccount default
		claim data local 'dataSourceRef: {apiGroup: kontiki.io, kind: VolumeRestore, name: shop}'
		pod copy data
		has_note copy saved
	)
	kontiki volume enable-snapshots
	print_page how-to/volume-backups 'VolumeSnapshot' | kubectl create -f -
	eventually has volumesnapshot/before-migration .status.readyToUse true
	kubectl delete pod/copy pvc/copy volumesnapshot/before-migration namespace/shop
}

a_volume_moves_away_and_back() {
	run_page how-to/volume-backups 'volume move'
	has_note data-0 saved
	has pod/data-0 .spec.nodeName m1
	kubectl uncordon w1
	kontiki volume move data --to w1
	run_page how-to/lost-nodes 'FenceArmed' db data
}

the_lost_worker_is_given_up() {
	kubectl taint node w1 node.kubernetes.io/out-of-service=nodeshutdown:NoExecute
	eventually has pod/data-0 .status.phase Pending
	run_page how-to/lost-nodes 'out-of-service-'
	run_page how-to/lost-nodes 'restore --lost'
}

the_cluster_is_rolled_back() {
	local backups chosen
	kontiki backup save
	backups=(/var/lib/kontiki/server/backups/*.tar.age)
	chosen=${backups[-1]##*/}
	kubectl create configmap later
	inside data-0 'echo later >/v/note'
	rm recovery.key
	run_page how-to/back-up-and-restore 'sudo cp' NAME.tar.age "$chosen"
	run_page how-to/back-up-and-restore '--purge'
	run_page how-to/back-up-and-restore '--restore ./' NAME.tar.age "$chosen"
	refused NotFound kubectl get configmap later
	install -D -t /var/lib/kontiki/agent/images "$TREE/target/tools/images/busybox.tar"
	has_note data-0 later
}

server_pid() { jq .pid /run/kontiki/server.pid; }
port_is_free() { [ -z "$(ss -tlnH sport = :6443)" ]; }

# end_master SIGNAL PID
end_master() {
	kill "-$1" "$2"
	eventually port_is_free
}

# move_master NUMBER: starts this master at its new address, in place of the page's m1.
move_master() {
	ip address flush dev eth0
	ip address add "10.1.0.$1/24" dev eth0
	run_page how-to/masters '--peer' 'address 10.1.0.1' "address 10.1.0.$1" "m$1=10.1.0.$1" m1=10.1.0.1
	same "$(sed -n '/^peer:/p' /etc/kontiki/config.yaml)" ''
	same "$(kontiki install server | grep -c 'Restarting kontiki-server' || true)" 0
}

three_masters_vote() { same "$(kontiki store status | grep -c follower)" 2; }

the_survivor_recovers() {
	eventually refused --peer kontiki status
	end_master KILL "$(server_pid)"
	VARIES='index \d+: \d+' run_page how-to/back-up-and-restore 'changes nothing'
	run_page how-to/back-up-and-restore 'recover --yes'
	kubectl delete configmap moved
}

a_crashing_master_is_reported() {
	for _ in 1 2 3; do
		end_master ABRT "$(server_pid)"
		kontiki install server
	done
	eventually eval 'kubectl -n kube-system get events | grep APIOnly'
	FAILS=doctor run_page how-to/crashing-masters 'kontiki doctor'
}

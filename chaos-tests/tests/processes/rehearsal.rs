//! A rehearsal restores real backups on another node, and one that fails is loud until the next succeeds. Then the
//! cluster is rolled back to the rehearsed backup.

use chaos_tests::offline::close_network;

use crate::{
    hosts::Host,
    volume_steps::{install, steps},
};

const SUCCEEDS: &str = r#"
says() { local output; output=$("${@:2}" 2>&1 || true); grep -E -- "$1" <<<"$output" || { echo "no '$1' in: $output" && false; }; }
claim data local; claim bare local-path
pod data data "$(on w1)"; pod bare bare "$(on w1)"
up data bare
inside data 'head -c 2000000 /dev/urandom >/v/file'
kubectl create -f - >/dev/null <<<"$(for n in 1 2 3 4 5 6; do
    printf -- '---\n{apiVersion: kontiki.io/v1, kind: VolumeBackup, metadata: {name: r%s}, spec: {claimName: data}}\n' $n; done)"
kubectl wait volumebackup/r{1..6} --for=condition=Ready --timeout=120s
test "$(ls $SAFE/volumes/default/data/snapshots | wc -l)" -le 2
kontiki backup save
says 'Last good rehearsal: never' kontiki status
refused 'no namespace shpo' kontiki backup rehearse -n shpo
refused Forbidden kubectl --as tenant get backuprehearsals
kontiki backup rehearse --every 7d --allow-partial | tee printed
grep -E '^default/data +[0-9a-f]{8} .* m1 +[0-9]+ +[0-9]{7} +verified' printed
grep -F "The cluster's newest backup is verified" printed
grep -F 'NO backup (1): default/bare' printed
says 'Last good rehearsal: [0-9]+[sm] ago' kontiki status
says 'rehearsal_last_success_timestamp_seconds.name="all". [1-9]' kubectl get --raw /metrics
unlisted rehearsal
"#;

const FAILS: &str = r#"
pack=$(find $SAFE/volumes/default/data/data -type f -size +1000k)
mv "$pack" pack
refused 'the backup of default/data was not restored' kontiki backup rehearse
says 'FAILED +volumes +backuprehearsal/all' kontiki doctor
says 'backuprehearsal/all: has failed' kontiki status
refused default/data kontiki why
says 'kontiki_object_failing.resource="backuprehearsals"' kubectl get --raw /metrics
mv pack "$pack"
mkdir aside && mv $SAFE/*.age aside
refused 'newest backup cannot be restored' kontiki backup rehearse
refused 'newest backup cannot be restored' kontiki why
mv aside/* $SAFE
if kontiki backup rehearse >printed 2>&1; then false; fi
grep -F 'again every 7d' printed
grep -F 'left out the claims that have no backup' printed
says 'FAILED +volumes .* may be damaged' kontiki doctor
kontiki volume backup data
eventually says 'ok +volumes' kontiki doctor
"#;

/// The recipe for a rollback, by a user who has not kept the recovery key and whose restore is killed.
const ROLLS_BACK: &str = r#"
kontiki snapshot save snapshot
kubectl create configmap later
refused 'nothing was changed' script -qec 'kontiki uninstall --purge' /dev/null <<<n
kubectl get configmap later
kontiki uninstall --purge
keys=$(echo /var/lib/kontiki-keys/*)
same "$(stat -c %a $keys)" 700
kontiki snapshot restore snapshot --keys-from $keys --dir from-snapshot
restore="kontiki install server --restore $SAFE --recovery-key $keys --take-over"
# This is what an attempt leaves that is killed before the master has its identity.
mkdir -p /var/lib/kontiki/server
cp -r from-snapshot/{data,pki,master.key} /var/lib/kontiki/server
touch /var/lib/kontiki/server/{installing,restoring}
$restore >printed 2>&1 &
POLL=0.01 eventually test -s /run/kontiki/server.pid
kill -KILL $!
wait
refused 'a master already' ${restore% *}
$restore | tee printed
grep -F 'Finishing an interrupted restore' printed
grep -F $SAFE /etc/kontiki/config.yaml
kubectl get pvc data
refused NotFound kubectl get configmap later
refused 'a master already' $restore
rm -r /var/lib/kontiki-keys
script -qec 'kontiki uninstall --purge' /dev/null <<<y
test ! -e /var/lib/kontiki-keys -a ! -e /var/lib/kontiki
"#;

/// The worker has the only copy of the volume `bare`.
const KEEPS_VOLUMES: &str = r#"
refused 'default/bare (pvc-' script -qec 'kontiki uninstall --purge' /dev/null <<<n
test -e /var/lib/kontiki/agent/node.json
kontiki uninstall --purge | tee printed
grep -F 'default/bare (pvc-' printed
same "$(cd /var/lib/kontiki/agent && echo * state/*)" 'state state/local-volumes'
ls -d /var/lib/kontiki/agent/state/local-volumes/pvc-*.dir
kontiki uninstall --purge --delete-volumes
test ! -e /var/lib/kontiki
"#;

#[test]
fn a_rehearsal_restores_on_another_node_and_its_failure_is_loud() {
    close_network();
    let (m1, w1, safe) = (Host::boot("m1", 0, 1), Host::boot("w1", 0, 11), tempfile::tempdir().expect("a directory"));
    let safe = safe.path().display();
    install(&[&m1, &w1], &format!("--backup-to {safe}"), &["busybox"]);
    steps(&m1, &format!("SAFE={safe}{SUCCEEDS}{FAILS}"));
    steps(&m1, &format!("SAFE={safe}{ROLLS_BACK}"));
    steps(&w1, KEEPS_VOLUMES);
}

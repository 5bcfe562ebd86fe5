# shellcheck shell=bash
# The steps of the tests of how a backup reads a volume. They need steps.sh, and run on a master that has the volumes.
POOL=/var/lib/kontiki/agent/state/local-volumes
BACKUP='dataSourceRef: {apiGroup: backup.kontiki.io, kind: VolumeBackup, name'
DEVICE='volumeDevices: [{name: v, devicePath: /dev/v}]'

data_of() { ls "$POOL/$(field "pv/$(field "pvc/$1" .spec.volumeName)" .spec.csi.volumeHandle)".{ext4,block}* 2>/dev/null || true; }
is_wrapped() { [[ $(data_of "$1") = *-xfs ]]; }

# The volumes leave the trash too, whose room a later backup could take.
forget() {
	local name
	kubectl delete pod "$@" >/dev/null
	kubectl delete pvc "$@" >/dev/null
	for name; do eventually kontiki volume erase "default/$name"; done
}

wrapped_volumes_are_backed_up_cloned_and_restored() {
	# shellcheck disable=SC2034 # `claim` reads it
	local SIZE=1Gi
	wrapping_class
	counter files local
	[[ $(data_of files) = *.ext4 ]]
	kontiki volume backup files
	kubectl annotate pvc files backup.kontiki.io/every=1d
	eventually told files 'kontiki volume move -n default files --to m1'
	# There is no room for a second image.
	fallocate -l $(($(df -B1 --output=avail "$POOL" | tail -n 1) - (1400 << 20))) "$POOL/filler"
	kontiki backup rehearse -n default --allow-partial
	kontiki volume move files --to m1
	up files-0
	rm "$POOL/filler"
	is_wrapped files
	kontiki volume backup files
	claim clone wrapped 'dataSource: {kind: PersistentVolumeClaim, name: files}'
	pod clone clone
	up clone
	inside files-0 'touch /v/calm'
	is_wrapped clone
	shows_one_moment clone
	forget clone

	claim plain local "$BACKUP: files}"
	pod plain plain
	up plain
	[[ $(data_of plain) = *.ext4 ]]
	shows_one_moment plain
	forget plain
}

# The backup of a small volume is restored into a wrapper.
a_block_volume_is_converted_and_cloned() {
	SIZE=1Mi claim small local 'volumeMode: Block'
	pod small small '' "$DEVICE"
	up small
	inside small 'echo kept >/dev/v'
	kontiki volume backup small
	SIZE=1Gi claim raw wrapped "volumeMode: Block, $BACKUP: small}"
	pod raw raw '' "$DEVICE"
	up raw
	is_wrapped raw
	prints raw 'head -n 1 /dev/v; blockdev --getsize64 /dev/v' 'kept 1073741824'
	SIZE=1Gi claim twin wrapped 'volumeMode: Block, dataSource: {kind: PersistentVolumeClaim, name: raw}'
	pod twin twin '' "$DEVICE"
	eventually prints twin 'head -n 1 /dev/v' kept
	forget small raw twin
}

a_large_directory_is_read_file_by_file() {
	claim tree local-path '' 'annotations: {backup.kontiki.io/max-pause: 1s}'
	pod tree tree
	up tree
	inside tree 'cd /v; seq 4500 | xargs touch; ln -s /etc link'
	refused 'set backup.kontiki.io/read-live to true' kontiki volume backup tree
	kubectl annotate pvc tree backup.kontiki.io/read-live=true
	kontiki volume backup tree
	eventually told tree 'read one after the other'
	claim copy local-path "$BACKUP: tree}"
	pod copy copy
	eventually prints copy 'ls /v | wc -l; readlink /v/link' '4501 /etc'
}

# The pool is a small disk, of which less than its margin stays free. restic needs that for its temporary files.
an_unused_volume_needs_no_room() {
	claim idle local
	pod idle idle
	up idle
	inside idle 'head -c 8m /dev/urandom >/v/file; echo kept >/v/note'
	fallocate -l $(($(df -B1 --output=avail "$POOL" | tail -n 1) - (64 << 20))) "$POOL/filler"
	refused 'free some space there' kontiki volume backup idle
	kubectl delete pod idle >/dev/null
	eventually kontiki volume backup idle
	pod idle idle
	eventually prints idle 'cat /v/note' kept
}

# shellcheck shell=bash
# What a guide's script starts with: an empty directory, the steps of ../volumes/steps.sh, and the ways to get a cluster.

TREE=$(realpath "${BASH_SOURCE[0]%/*}/../../..")
IMAGES=$TREE/target/tools/images
# shellcheck source=chaos-tests/tests/volumes/steps.sh
. "$TREE/chaos-tests/tests/volumes/steps.sh"
# shellcheck source=chaos-tests/tests/guides/console.sh
. "$TREE/chaos-tests/tests/guides/console.sh"

# Pages show this directory as /home/me.
export WORK=$PWD
# `make` would compile, so it only does its last step; testing/tests/make_up tests the others.
mkdir -p target/release
ln -s "$KONTIKI" target/release/kontiki
ln -s "$KONTIKI" target/release/make
ln -s /usr/bin/env target/release/sudo
export RUSTUP_HOME=${RUSTUP_HOME:-$HOME/.rustup}
export PATH=$PWD/target/release:$PATH HOME=$PWD KONTIKI_OFFLINE=true
unset KUBECONFIG SUDO_UID

clean_up() {
	local cluster
	jobs -p | xargs -r kill 2>/dev/null || true
	for cluster in "$WORK"/.kontiki "$WORK"/*/.kontiki; do
		[ ! -e "$cluster" ] || kontiki down --dir "$cluster" >/dev/null
	done
}
trap clean_up EXIT

# local_cluster [FLAG OF `kontiki up`]...: starts a cluster in .kontiki, with the image busybox:1.
local_cluster() {
	kontiki up "$@" >/dev/null
	export KUBECONFIG=$PWD/.kontiki/kubeconfig
	kontiki image import "$IMAGES/busybox.tar" >/dev/null
	eventually kubectl get serviceaccount default
}

# installed_cluster [FLAG OF `kontiki install server`]...: installs the script's machines, with the image busybox:1.
# Those named m1 to m9 become masters, and w1 to w9 workers. kubectl then works on each master, and in this shell.
installed_cluster() {
	local machine printed
	for machine in "$MACHINES"/[mw][1-9]; do
		"$machine" "install -D -t /var/lib/kontiki/agent/images $IMAGES/busybox.tar"
	done

	printed=$(on_machine m1 "kontiki install server --init $*")
	for machine in "$MACHINES"/[mw][1-9]; do
		case ${machine##*/} in
		m1) ;;
		m*) "$machine" "$(grep -m 1 'install server --join' <<<"$printed" | sed 's/^.*\$ //') $*" >/dev/null ;;
		w*) "$machine" "$(grep -m 1 'install agent --join' <<<"$printed" | sed 's/^.*\$ //')" >/dev/null ;;
		esac
	done

	export KUBECONFIG=$WORK/admin.yaml
	(umask 077 && on_machine m1 'kontiki kubeconfig' >"$KUBECONFIG")
	eventually kubectl get serviceaccount/default storageclass/local
}

# demo_application NAME [FLAG OF `kubectl create deployment`]...: a Deployment of the demo image, with a Service on port 80.
demo_application() {
	kubectl create deployment "$@" --image=kontiki.io/demo:1 >/dev/null
	kubectl expose deployment "$1" --port=80 --target-port=8080 >/dev/null
	kubectl rollout status "deployment/$1" --timeout=2m >/dev/null
}

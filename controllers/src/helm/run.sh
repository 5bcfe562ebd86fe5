# The command of a HelmChart's Job, for any POSIX shell. Its arguments go to `helm upgrade`.
set -eu
inputs=${INPUTS:?}
# Helm goes on for the pod's grace period: an interrupted release has to be repaired.
trap : TERM

uninstall() {
	helm uninstall --wait --timeout="$TIMEOUT" -- "$NAME"
}

if [ "$ACTION" = delete ]; then
	# --ignore-not-found would ignore every failure to read the release. A chart without the right to read it must be able to go.
	if error=$(helm history --max=1 -- "$NAME" 2>&1 >/dev/null); then
		uninstall
		exit
	fi
	printf '%s\n' "$error" >&2
	case $error in
	*"release: not found"* | *" is forbidden: "*) exit 0 ;;
	*) exit 1 ;;
	esac
fi

# The flags for the chart's server. They hold no text of the user's, so they may be split.
access=${ACCESS:-}
for file in "$inputs"/chart/ca.pem "$inputs"/ca/*; do
	[ -f "$file" ] || continue
	cat "$file"
	echo
done >"$HOME/ca.pem"
[ ! -s "$HOME/ca.pem" ] || access="$access --ca-file=$HOME/ca.pem"
[ ! -f "$inputs/auth/tls.crt" ] || access="$access --cert-file=$inputs/auth/tls.crt --key-file=$inputs/auth/tls.key"
# Helm ignores HELM_REGISTRY_CONFIG when a repository's index leads it to a registry.
[ ! -f "$inputs/registry/config.json" ] || export DOCKER_CONFIG="$inputs/registry"

if [ -n "$REPO" ]; then
	add() {
		# shellcheck disable=SC2086
		helm repo add --force-update $access "$@" -- repository "$REPO" >/dev/null
	}
	if [ -f "$inputs/auth/username" ]; then
		add --username="$(cat "$inputs/auth/username")" --password-stdin <"$inputs/auth/password"
	else
		add
	fi
	CHART=repository/$CHART
elif [ -f "$inputs/auth/username" ]; then
	set -- "$@" --username="$(cat "$inputs/auth/username")" --password="$(cat "$inputs/auth/password")"
fi
for file in "$inputs"/chart/values-*; do
	[ ! -f "$file" ] || set -- "$@" --values="$file"
done

# If the release cannot be read, `helm upgrade` says why.
release=$(helm status -- "$NAME" 2>/dev/null) || release=
state=$(printf '%s\n' "$release" | sed -n '/^STATUS: /{s///p;q;}')
# Uninstalling would also delete the objects that the release has adopted, and their data.
adopts=false
for flag; do [ "$flag" != --take-ownership ] || adopts=true; done
case $state:$FAILURE_POLICY:$adopts in
:* | deployed:* | superseded:* | uninstalled:* | failed:retry:* | failed:reinstall:true) ;;
*:abort:*)
	why=$(helm history --max=1 -- "$NAME" | sed 1d | cut -f6-)
	echo "Error: the release is $state, and failurePolicy is abort; roll it back or uninstall it: $why" >&2
	exit 1
	;;
pending-upgrade:* | pending-rollback:*) helm rollback --timeout="$TIMEOUT" -- "$NAME" ;;
*:true)
	echo "Error: the release is $state, and uninstalling it would delete the objects that it has adopted." \
		"To keep them, delete only Helm's records, which have the labels owner=helm,name=$NAME" >&2
	exit 1
	;;
*) uninstall ;;
esac

# Helm fails a release that it applies client-side, as all of Helm 3's, if it is told to force conflicts.
if [ "${FORCE_IF_SERVER_SIDE:-}" = true ]; then
	case $(helm get metadata -- "$NAME" 2>/dev/null) in
	*"APPLY_METHOD: client-side"*) ;;
	*) set -- "$@" --force-conflicts ;;
	esac
fi

# Without --reset-values, a release keeps its values when the last one is removed.
# shellcheck disable=SC2086
helm upgrade --install --reset-values --timeout="$TIMEOUT" $access "$@" -- "$NAME" "$CHART"

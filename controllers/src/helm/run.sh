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

# Every user of the node can read a command line, so the password is on none.
log_in_to_registry() {
	host=${CHART#oci://}
	flags=
	for flag in $access "$@"; do
		case $flag in
		--insecure-skip-tls-verify) flags="$flags --insecure" ;;
		--plain-http | --ca-file=* | --cert-file=* | --key-file=*) flags="$flags $flag" ;;
		esac
	done
	# shellcheck disable=SC2086
	helm registry login $flags --username="$(cat "$inputs/auth/username")" --password-stdin -- "${host%%/*}" \
		<"$inputs/auth/password" >/dev/null
}

# Its input as a string in YAML.
quoted() {
	printf "'%s'" "$(sed "s/'/''/g")"
}

# Helm downloads an archive with the login of the repository whose cached index lists its URL.
log_in_for_archive() {
	export HELM_REPOSITORY_CONFIG="$HOME/repositories.yaml" HELM_REPOSITORY_CACHE="$HOME"
	url=$(printf %s "$CHART" | quoted)
	cat >"$HELM_REPOSITORY_CONFIG" <<-END
		repositories:
		- name: archive
		  url: $url
		  username: $(quoted <"$inputs/auth/username")
		  password: $(quoted <"$inputs/auth/password")
	END
	cat >"$HELM_REPOSITORY_CACHE/archive-index.yaml" <<-END
		apiVersion: v1
		entries: {archive: [{apiVersion: v2, name: archive, version: 1.0.0, urls: [$url]}]}
	END
}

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
	case $CHART in
	oci://*) log_in_to_registry "$@" ;;
	*://*) log_in_for_archive ;;
	esac
fi
for file in "$inputs"/chart/values-*; do
	[ ! -f "$file" ] || set -- "$@" --values="$file"
done

# If the release cannot be read, `helm upgrade` says why.
release=$(helm status -- "$NAME" 2>/dev/null) || release=
state=$(printf '%s\n' "$release" | sed -n '/^STATUS: /{s///p;q;}')
revision=$(printf '%s\n' "$release" | sed -n '/^REVISION: /{s///p;q;}')
adopts=false
for flag; do [ "$flag" != --take-ownership ] || adopts=true; done

# Only a new installation runs the chart's install hooks again. But uninstalling deletes all of a release's objects, so it is for
# a first revision that has adopted nothing and is known to have no volume or claim.
discard_first_attempt() {
	[ "$revision" = 1 ] && [ "$adopts" = false ] || return 1
	manifest=$(helm get manifest -- "$NAME") || exit 1
	case $manifest in *PersistentVolume*) return 1 ;; esac
	echo "Uninstalling revision 1, which is $state and has no claims" >&2
	uninstall || exit 1
}

cannot_repair() {
	echo "Error: the release is $state, and uninstalling it could delete data. Uninstall it yourself, or keep its objects" \
		"and delete only Helm's records, which have the labels owner=helm,name=$NAME" >&2
	exit 1
}

case $state:$FAILURE_POLICY in
:* | deployed:* | superseded:* | uninstalled:* | failed:retry) ;;
*:abort)
	why=$(helm history --max=1 -- "$NAME" | sed 1d | cut -f6-)
	echo "Error: the release is $state, and failurePolicy is abort; roll it back or uninstall it: $why" >&2
	exit 1
	;;
failed:*) discard_first_attempt || true ;;
pending-install:* | uninstalling:*) discard_first_attempt || cannot_repair ;;
pending-upgrade:* | pending-rollback:*)
	# The previous revision, 0, lacks the objects that this one has adopted, and a rollback to it would delete them.
	[ "$adopts" = true ] || revision=0
	helm rollback --timeout="$TIMEOUT" -- "$NAME" "$revision"
	;;
*) cannot_repair ;;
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

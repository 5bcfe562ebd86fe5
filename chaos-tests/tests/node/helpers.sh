# shellcheck shell=bash
# The functions that cases use. README.md lists them, and the variables that the runner sets.
set -u
: "${ns:?}" "${API_SOCKET:?}" "${CASE_DIR:?}" "${READER_PORT:?}" "${READER_TOKEN:?}"

k() { kubectl -n "$ns" "$@"; }

# look ARGUMENT...: `k get`, which the runner answers without starting kubectl if it can. It may fail without a message.
look() {
	local verdict=''
	{
		printf '%s\0' "$READER_TOKEN" -n "$ns" get "$@" >&3
		printf '\4' >&3
		read -r verdict <&3
		[ "$verdict" != ok ] || cat <&3
	} 3<>"/dev/tcp/127.0.0.1/$READER_PORT"
	case $verdict in
	ok) ;;
	failed) return 1 ;;
	*) k get "$@" ;;
	esac
}

# api PATH [CURL ARGUMENT...]: a request to the API server; fails on an HTTP error.
api() { curl --silent --fail --max-time 60 --unix-socket "$API_SOCKET" "http://localhost$1" "${@:2}"; }

# within SECONDS COMMAND...: repeats the command, without its output, until it succeeds.
within() {
	local end=$((SECONDS + $1)) pause=1
	shift
	case $1 in api | look | is | ready | ended) pause=0.4 ;; esac
	until "$@" >/dev/null 2>&1; do
		((SECONDS < end)) || return 1
		sleep $pause
	done
}

# once SECONDS COMMAND...: the same, and prints the output of the last attempt. A second look could find another state.
once() {
	local status=0
	within "$1" recorded "${@:2}" || status=1
	cat "$CASE_DIR/recorded"
	return $status
}

recorded() { "$@" >"$CASE_DIR/recorded"; }

# post RESOURCE: creates the object on the standard input, at a fraction of kubectl's CPU time.
post() {
	local response
	response=$(api "/api/v1/namespaces/$ns/$1?fieldValidation=Strict" --no-fail --fail-with-body \
		--header 'Content-Type: application/yaml' --data-binary @-) || { echo "$response" >&2; return 1; }
}

# pod NAME [LABEL]: creates a pod with the spec on the standard input and the label app=LABEL (NAME by default).
pod() {
	{
		printf 'apiVersion: v1\nkind: Pod\nmetadata: {name: "%s", labels: {app: "%s"}}\nspec:\n' "$1" "${2:-$1}"
		sed 's/^/  /'
	} | post pods
}

# claim NAME SIZE [FIELDS]: creates a ReadWriteOnce claim, with further fields of its spec as in 'volumeMode: Block'.
claim() {
	post persistentvolumeclaims <<END
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: "$1"}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: $2}}, ${3:-}}
END
}

# field POD JSONPATH
field() { look pod "$1" -o "jsonpath=$2" 2>/dev/null; }

# is POD JSONPATH REGEX: whether the whole field matches.
is() { [[ $(field "$1" "$2") =~ ^($3)$ ]]; }

# in_phase POD FIELD_SELECTOR
in_phase() { [[ $(look --raw "/api/v1/namespaces/$ns/pods?fieldSelector=metadata.name=$1,$2") == *'"uid"'* ]]; }

ready() { in_phase "$1" status.phase=Running && is "$1" '{.status.conditions[?(@.type=="Ready")].status}' True; }

ended() { in_phase "$1" 'status.phase!=Pending,status.phase!=Running,status.phase!=Unknown'; }

# state POD: its phase and reason, and why its containers wait.
state() {
	field "$1" '{.status.phase} {.status.reason} {.status.containerStatuses[*].state.waiting.reason} {.status.containerStatuses[*].state.waiting.message}' |
		tr -s ' \n' ' ' | sed 's/ $//'
}

# up POD...: waits until they are ready, or ends the case.
up() {
	local name
	for name; do
		within 90 ready "$name" || { echo "pod $name is not ready: $(state "$name")"; exit 1; }
	done
}

# output POD [SECONDS]: the log of a pod that runs to its end, in one line; else its state.
output() {
	if within "${2:-90}" ended "$1"; then
		# The API server refuses to choose among several containers, which kubectl does.
		{ look --raw "/api/v1/namespaces/$ns/pods/$1/log" || k logs "$1"; } 2>&1 | grep -av '^Defaulted container "' | paste -sd' '
	else
		state "$1"
	fi
}

# events POD REASON: the messages of the pod's Events with this reason, one in a line; fails if there is none.
events() {
	local selector="involvedObject.name=$1,reason=$2"
	[[ $(look --raw "/api/v1/namespaces/$ns/events?fieldSelector=$selector") == *'"uid"'* ]] &&
		look events --field-selector "$selector" -o 'jsonpath={range .items[*]}{.message}{"\n"}{end}'
}

# logged POD REGEX [KUBECTL ARGUMENT...]: whether a line of the pod's log matches. A pod with several containers needs -c.
logged() {
	case "$# ${3:-}" in
	'2 ' | '4 -c') look --raw "/api/v1/namespaces/$ns/pods/$1/log?container=${4:-}" ;;
	*) k logs "$1" "${@:3}" ;;
	esac | grep -E -- "$2" >/dev/null
}

# delete_and_hold POD: deletes the pod and waits until it has ended. A finalizer keeps its last status readable until the case ends.
delete_and_hold() {
	k patch pod "$1" -p '{"metadata": {"finalizers": ["example.test/hold"]}}' >/dev/null
	echo "$1" >>"$CASE_DIR/held"
	api "/api/v1/namespaces/$ns/pods/$1" --request DELETE >/dev/null
	within 90 ended "$1"
}

first_node() { look nodes -o 'jsonpath={.items[0].metadata.name}'; }

# log_files POD: the pod's log files on the node.
log_files() {
	if [ -n "${KONTIKI_DIR:-}" ]; then set -- "$1" "$KONTIKI_DIR"/hosts/*/agent/log/pods; else set -- "$1" "$STOCK_DIR/log/pods"; fi
	find "${@:2}" -path "*/${ns}_$1_*" -name '*.log*'
}

# restart_agent: kills the agent or kubelet and starts it again. Only for cases with `alone: true`.
restart_agent() {
	if [ -n "${KONTIKI_DIR:-}" ]; then
		"$KONTIKI" chaos kill "$(first_node)" && "$KONTIKI" chaos heal
	else
		"$STOCK" restart-kubelet "$STOCK_DIR"
	fi >/dev/null || { echo "the agent was not restarted"; exit 1; }
}

# registry [REALM]: serves the image $image:1 from the pod "registry" on port $port of the loopback of $node; the pod's first log line is
# the manifest's digest. The lowest layer holds busybox (in ./base); the commands on the standard input may add 1.tar, 2.tar and so on.
# With REALM it requires the user "tester" with the password "made-up".
registry() {
	port=$((20000 + ${ns##*-} * 16 + RANDOM % 16))
	# shellcheck disable=SC2034 # for the case
	image=127.0.0.1:$port/$ns/app
	k create configmap scripts --from-file=serve="$(dirname "${BASH_SOURCE[0]}")/registry.sh" --from-literal=layers="$(cat)" >/dev/null
	pod registry <<END
hostNetwork: true
terminationGracePeriodSeconds: 1
volumes: [{name: w, emptyDir: {}}, {name: s, configMap: {name: scripts}}]
initContainers:
- {name: i, image: "busybox:1", volumeMounts: [{name: w, mountPath: /w}], command: [sh, -c, "mkdir /w/base; cp -a /bin /lib /lib64 /w/base; true"]}
containers:
- name: c
  image: debian:12
  command: [bash, /s/serve]
  env: [{name: REPOSITORY, value: $ns/app}, {name: PORT, value: "$port"}, {name: AUTH, value: "${1:-off}"}]
  volumeMounts: [{name: w, mountPath: /w}, {name: s, mountPath: /s}]
  readinessProbe: {tcpSocket: {host: 127.0.0.1, port: $port}, periodSeconds: 1}
END
	up registry
	# shellcheck disable=SC2034 # for the case
	node=$(field registry '{.spec.nodeName}')
}

# The runner calls the rest.

begin_case() {
	api /api/v1/namespaces --header 'Content-Type: application/json' --data "{\"metadata\": {\"name\": \"$ns\"}}" >/dev/null &&
		within 60 look --raw "/api/v1/namespaces/$ns/serviceaccounts/default" && return
	echo "the namespace $ns was not set up"
	exit 1
}

describe_case() {
	k get pods -o wide
	k get pods -o 'jsonpath={range .items[*]}{.metadata.name}: {.status.reason} {.status.message} {.status..state}{"\n"}{end}'
	k get events --sort-by=.metadata.resourceVersion | tail -n 25
}

end_case() {
	[ ! -e "$CASE_DIR/held" ] || xargs kubectl -n "$ns" patch pod -p '{"metadata": {"finalizers": null}}' <"$CASE_DIR/held"
	api "/api/v1/namespaces/$ns/pods?gracePeriodSeconds=1" --request DELETE
	api "/api/v1/namespaces/$ns" --request DELETE
}

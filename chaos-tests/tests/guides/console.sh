# shellcheck shell=bash
# Runs the `console` blocks of the manual for `run_page`, and holds each command to the output that its page shows.

# These change nothing, so they are repeated until the cluster has reached the state that the page shows.
READ_ONLY='^(sudo )?(curl |dig |cat |ls |kubectl .*\b(get|describe|logs|top|events|exec|auth can-i)\b|kontiki (status|why|doctor|store status|volume (list|backups|trash)))'
CHANGES='kubectl .*\b(apply|create|delete|replace)\b|--request|curl .*-[Xd]'

# on_machine NAME COMMAND: runs it in this shell, unless the test has booted a machine of that name.
on_machine() {
	local -
	set +o pipefail
	if [[ -n $1 && -x ${MACHINES:-/nonexistent}/$1 ]]; then "$MACHINES/$1" "$2"; else eval "$2"; fi
}

# run_step MACHINE COMMAND OUTPUT_FILE: fails with the command, unless FAILS matches it.
run_step() {
	on_machine "$1" "$2" >"$3" 2>&1 || [[ -n ${FAILS:-} && $2 =~ $FAILS ]]
}

# run_console PAGE 'WORDS' [EXAMPLE ACTUAL]...
run_console() {
	local transcript=("${BASH_SOURCE[0]%/*}/transcript.py" "${BASH_SOURCE[0]%/*}/../../../docs/$1.md" "--words=$2")
	local examples=("${@:3}") fields step machine line output pair
	output=$(mktemp)
	"${transcript[@]}" >"$output" || return
	mapfile -d '' fields <"$output"

	for ((step = 0; 2 * step < ${#fields[@]}; step++)); do
		machine=${fields[2 * step]}
		line=${fields[2 * step + 1]}
		for ((pair = 0; pair < ${#examples[@]}; pair += 2)); do line=${line//"${examples[pair]}"/"${examples[pair + 1]}"}; done

		local compare=("${transcript[@]}" "--step=$step" "--output=$output" "--varies=${VARIES:-}")
		local shown_as=(--examples "${examples[@]}" /home/me "${WORK:-}")
		# An update gives up sooner, because a page that is outdated never agrees.
		local deadline=$((SECONDS + ${PATIENCE:-$([ -n "${UPDATE_EXPECT:-}" ] && echo 8 || echo 90)}))
		[[ $line =~ $READ_ONLY && ! $line =~ $CHANGES ]] || deadline=0

		local succeeded=false
		while true; do
			if run_step "$machine" "$line" "$output"; then succeeded=true; else succeeded=false; fi
			if $succeeded && "${compare[@]}" "${shown_as[@]}" 2>/dev/null; then break; fi
			[ $SECONDS -lt $deadline ] || break
			sleep 1
		done

		cat "$output"
		$succeeded || { echo "$1: this has failed: $line" >&2 && return 1; }
		"${compare[@]}" ${UPDATE_EXPECT:+--update} "${shown_as[@]}" || return
	done
	rm "$output"
}

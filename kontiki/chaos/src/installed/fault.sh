#!/bin/sh
# One fault on an installed machine. Usage: fault.sh start|hold|undo|end|cancel ID [ARGUMENT...]
# `start`, `end` and `cancel` run through the operator's command. `hold` is detached from it, and both makes and undoes the fault.
set -eu
PATH=$PATH:/usr/local/bin:/usr/sbin:/sbin
faults=/run/kontiki-chaos
step=$1 id=$2
dir=$faults/$id
shift 2

fail() {
	echo "$*" >&2
	exit 1
}

has_systemd() { [ -d /run/systemd/system ]; }
need() { command -v "$1" >/dev/null || fail "$1 is missing: install $2"; }

# Sets `now` to the hundredths of a second since the boot, which no change of the clock affects.
read_clock() {
	read -r now _ </proc/uptime
	now=${now%.*}${now#*.}
}

# main_pid ROLE: prints nothing if the server or agent does not run.
main_pid() {
	if has_systemd; then
		systemctl show --value --property MainPID "kontiki-$1.service" | sed '/^0$/d'
	elif [ -e "/run/kontiki/$1.pid" ]; then
		pid=$(sed 's/.*"pid":\([0-9]*\).*/\1/' "/run/kontiki/$1.pid")
		# Another process may have got the ID since.
		started=$(sed 's/.*) //' "/proc/$pid/stat" 2>/dev/null | cut -d ' ' -f 20)
		if grep -q "\"start_time\":${started}[,}]" "/run/kontiki/$1.pid"; then echo "$pid"; fi
	fi
}

# Port 22, and the local TCP ports of this shell's ancestors, among which is the server that let it in. The variable
# SSH_CONNECTION would not do, because a command that makes the user root may drop it.
login_ports() {
	sockets=$(ss --no-header --tcp --all --numeric --processes) pid=$$
	echo 22
	while [ "${pid:-0}" -gt 1 ]; do
		echo "$sockets" | awk -v owner="pid=$pid," 'index($0, owner) { sub(/.*:/, "", $4); print $4 }'
		pid=$(sed -n 's/^PPid:[[:space:]]*//p' "/proc/$pid/status")
	done
}

# start FAULT SECONDS ADDRESS RULES SCRIPT
start() {
	[ "$(id -u)" = 0 ] || fail "a fault needs root: log in as root, or end --via with \`sudo -n\`"
	need ip iproute2
	need ss iproute2
	need flock util-linux
	[ -n "$(ip -o address show to "$3")" ] ||
		fail "the command leads to $(uname -n), which does not have the address $3: put {address} or {name} into --via"
	[ -n "$(main_pid server)$(main_pid agent)" ] || fail "no service of \`kontiki install\` runs there: start it first"
	[ "$1" != cut ] || need nft nftables
	[ "$1" != kill ] || has_systemd || need kontiki 'it in /usr/local/bin, so that it can be restarted'
	(umask 077 && mkdir -p "$dir")
	printf 'define ssh = { %s }\n%s\n' "$(login_ports | sort -u | paste -sd ,)" "$4" >"$dir/rules"
	printf '%s\n' "$5" >"$dir/fault.sh"
	if has_systemd; then
		# The unit outlives the login session, and undoes the fault even if its shell is killed.
		systemd-run --quiet --collect --unit "kontiki-chaos-$id" --property "ExecStopPost=/bin/sh $dir/fault.sh undo $id" \
			/bin/sh "$dir/fault.sh" hold "$id" "$1" "$2"
	else
		env -i "PATH=$PATH" HOME=/root setsid -f sh "$dir/fault.sh" hold "$id" "$1" "$2" </dev/null >/dev/null 2>&1
	fi
	await begun
	[ ! -e "$dir/begun" ] || return 0
	cat "$dir/log" >&2
	end
	exit 1
}

# await FILE: waits until the fault has got there, or has ended.
await() {
	read_clock
	deadline=$((now + 12000))
	until [ -e "$dir/$1" ] || [ -e "$dir/ended" ] || [ ! -d "$dir" ]; do
		read_clock
		[ "$now" -lt $deadline ] || fail "the fault has not $1 after two minutes: read $dir/log there"
		sleep 0.1
	done
}

# hold FAULT SECONDS: each undo action is recorded before its fault is made.
hold() {
	exec >>"$dir/log" 2>&1 9<$faults
	has_systemd || trap undo EXIT
	trap exit HUP INT TERM
	[ ! -e "$dir/cancelled" ] || fail "the fault was cancelled before it began"
	flock -n 9 || fail "another fault is under way there: wait until it has ended"
	if [ "$1" = cut ]; then
		echo "nft 'add table inet kontiki_chaos; delete table inet kontiki_chaos'" >"$dir/undo"
		nft -f "$dir/rules"
		await_drop
	else
		signal_services "$1"
	fi
	touch "$dir/begun"
	read_clock
	deadline=$((now + $2 * 100))
	while [ "$now" -lt $deadline ] && [ ! -e "$dir/cancelled" ]; do
		sleep 0.2
		read_clock
	done
}

# A machine of a cluster talks to the others every few seconds, so a cut that drops nothing has missed them.
await_drop() {
	read_clock
	deadline=$((now + 1000))
	until nft list table inet kontiki_chaos | grep -q 'packets [1-9]'; do
		read_clock
		[ "$now" -lt $deadline ] ||
			fail "the cut dropped no packet in 10 s: check the other machines' addresses with \`kubectl get nodes -o wide\`"
		sleep 0.1
	done
}

# signal_services kill|pause
signal_services() {
	for role in server agent; do
		pid=$(main_pid $role)
		[ -n "$pid" ] || continue
		if [ "$1" = pause ]; then
			echo "[ ! -e /proc/$pid ] || kill -CONT $pid" >>"$dir/undo"
			kill -STOP "$pid"
		elif has_systemd; then
			echo "systemctl start --no-block kontiki-$role.service" >>"$dir/undo"
			kill -KILL "$pid"
			# It would be restarted after two seconds.
			systemctl stop "kontiki-$role.service"
		else
			# A master's command also starts its agent.
			[ -e "$dir/undo" ] || echo "kontiki install $role >/dev/null" >"$dir/undo"
			kill -KILL "$pid"
		fi
	done
}

undo() {
	exec >>"$dir/log" 2>&1
	touch "$dir/undo"
	while read -r action; do
		# A restarted service must not inherit the lock.
		sh -c "$action" </dev/null 9<&- || touch "$dir/failed"
	done <"$dir/undo"
	exec 9<&-
	touch "$dir/ended"
}

end() {
	# After a reboot, nothing is left of it.
	[ -d "$dir" ] || return 0
	touch "$dir/cancelled"
	await ended
	[ ! -e "$dir/failed" ] || fail "the fault was not undone: run the commands in $dir/undo there. $(cat "$dir/log")"
	rm -rf "$dir"
}

# Ends a fault whose `start` was interrupted, and may still be on its way. Such a `start` finds the mark, and makes no fault.
cancel() {
	(umask 077 && mkdir -p "$dir")
	touch "$dir/cancelled"
	[ ! -e "$dir/fault.sh" ] || end
}

cd /
"$step" "$@"
case $step in start | end | cancel) echo "kontiki-chaos: $step succeeded" ;; esac

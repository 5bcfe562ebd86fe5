# shellcheck shell=bash
# Machines: m1 m2 m3 m4

on_machine m1 'kontiki install server --init' >/dev/null
run_page how-to/masters '> master.token' master.token "$WORK/master.token"

ip link set to-m2 down
on_machine m1 'kubectl delete node m2 && kontiki token create --role master' | tail -n 1 >master.token
on_machine m4 "kontiki install server --join https://10.0.0.1:6443 --token @$WORK/master.token" >/dev/null
run_page how-to/masters 'master remove'
eventually eval "on_machine m1 'kontiki store status' | grep -E 'm4 .* (follower|leader)'"

run_page how-to/masters 'sudo kontiki leave'
run_page how-to/masters '> again.token' again.token "$WORK/again.token"

on_machine m3 'kontiki uninstall --purge' >/dev/null
# A tie-breaker refuses this variable of the tests' machines, as it does every setting of an agent.
run_page how-to/masters '> tie-breaker.token' tie-breaker.token "$WORK/tie-breaker.token" \
	'sudo kontiki install' 'unset KONTIKI_CGROUP_ROOT; sudo kontiki install'
eventually eval "on_machine m1 'kontiki master list' | grep -E '^m3 +tie-breaker'"
on_machine m3 'kontiki uninstall --purge' | grep 'has left its cluster'

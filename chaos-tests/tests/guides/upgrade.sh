# shellcheck shell=bash
# Machines: m1 w1
# ../slow/upgrade.rs and packaging/test/run follow the steps of an upgrade by hand.

: "${KONTIKI_RELEASED:?name the program of the latest release}"
"$TREE/tools/package" --fast "$KONTIKI" packages >/dev/null
on_machine m1 "ln -s $WORK/packages/* ."
# A machine has its own /root, which hides root's cache of releases.
cp "$KONTIKI_RELEASED" released
for machine in m1 w1; do
	on_machine $machine "mount --bind $WORK/released \$(command -v kontiki)"
done
installed_cluster
demo_application web --replicas=2
containers=$(field pods '..containerID')

run_page how-to/upgrade '$ sudo kontiki upgrade ./kontiki_'
has pods '..containerID' "$containers"
run_page how-to/upgrade '$ sudo kontiki upgrade --rollback'
has pods '..containerID' "$containers"

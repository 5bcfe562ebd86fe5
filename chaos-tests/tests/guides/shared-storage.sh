# shellcheck shell=bash
# Machines: m1 m2 m3

# These machines have the packages and no systemd, and share /srv.
for machine in m1 m2 m3; do
	on_machine $machine 'mkdir -p /var/lib/bricks/gluster /var/log/glusterfs; glusterd </dev/null >/dev/null 2>&1'
done
installed_cluster
print_page how-to/shared-storage 'peer probe' /srv/ /var/lib/bricks/ 'sudo ' 'eventually ' >gluster.sh
on_machine m1 ". $TREE/chaos-tests/tests/volumes/steps.sh; . $WORK/gluster.sh"
print_page how-to/shared-storage 'kind: StorageClass' | kubectl create -f -

print_page how-to/shared-storage 'kind: DaemonSet' >shared.yaml
run_page how-to/shared-storage 'apply -f shared.yaml'

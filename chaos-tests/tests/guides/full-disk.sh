# shellcheck shell=bash
# Machines: m1

# Just enough for `kontiki install`, and too little for the reserve that would delay the alarm by five minutes.
disk=/var/lib/kontiki/server
on_machine m1 "mkdir -p $disk && mount -t tmpfs -o size=257m,mode=700 tmpfs $disk"
installed_cluster
on_machine m1 "! cat /dev/zero >$disk/filler"
a_write_is_refused() { refused 'space' kubectl create configmap "probe-$RANDOM"; }
eventually a_write_is_refused

# The member's ID, in hexadecimal and in decimal.
export VARIES='\b[0-9a-f]{15,}\b'
FAILS='store status|configmap' run_page how-to/full-disk 'store status' /var/tmp/dump.sql $disk/filler
kubectl get configmap settings

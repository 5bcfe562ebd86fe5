# shellcheck shell=bash

# Other tests share the cores, so the limit is wider here. ../slow/sick_machines.rs holds the faults to the default limits.
VARIES='[\d,]+ packets dropped.*|(?<= of m\d)  .*|[\d,]+ (acknowledged|watch(es)?)' \
	run_page how-to/test-sick-machines '--faults sick-mtu' '--for 14s' '--for 14s --max-app-outage 30s'

# shellcheck shell=bash
# Machines: m1 m2 m3

installed_cluster
demo_application web --replicas=3
run_page how-to/troubleshoot 'kontiki status'

on_machine m3 'nft "add table ip small; add chain ip small drops { type filter hook prerouting priority raw; }
	add rule ip small drops iifname eth0 ip saddr 10.244.0.0/16 meta length > 1400 drop"'
FAILS=doctor run_page how-to/troubleshoot 'sudo kontiki doctor'

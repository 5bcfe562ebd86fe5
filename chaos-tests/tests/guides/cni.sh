# shellcheck shell=bash
# Machines: m1

run_page how-to/cni '10-bridge.conflist'
on_machine m1 'ip -brief link show master cni0 | grep veth'

# shellcheck shell=bash
# Machines: m1 m2 m3 w1
# The laptop is this shell. ../processes/real_machines.rs runs the same commands across a router, and makes mistakes.

VARIES='(MASTER|NODE)_TOKEN' run_page how-to/real-machines 'install server --init' | tee printed
mapfile -t tokens < <(grep -o 'kontiki1\.\S*' printed)
run_page how-to/real-machines 'm3$ echo MASTER_TOKEN' MASTER_TOKEN "${tokens[0]}" NODE_TOKEN "${tokens[1]}"

run_page how-to/real-machines 'm1$ sudo kontiki kubeconfig'
(umask 077 && on_machine m1 'cat admin.yaml' >admin.yaml)
run_page how-to/real-machines 'create deployment'
run_page how-to/real-machines '--max-pods 50'
eventually has node/w1 .status.capacity.pods 50
run_page how-to/real-machines 'uninstall --purge'

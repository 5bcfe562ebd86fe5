# shellcheck shell=bash

local_cluster --masters 1 --workers 1
print_page how-to/runtime-classes 'kind: RuntimeClass' >demo.yaml
run_page how-to/runtime-classes 'apply -f demo.yaml'
# Without runc, the agent's own runtime would have started the pod too.
runc --root .kontiki/hosts/w1/agent/run/runtime/pods/*/oci/state list | grep running

# shellcheck shell=bash
# Machines: m1 m2 m3
# The laptop is this shell.

installed_cluster
run_page how-to/kubeconfig 'kubeconfig > admin.yaml'
on_machine m1 'cat admin.yaml' >admin.yaml
run_page how-to/kubeconfig 'export KUBECONFIG'
FAILS=serviceaccounts run_page how-to/kubeconfig '--user alice'

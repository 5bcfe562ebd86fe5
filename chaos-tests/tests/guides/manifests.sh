# shellcheck shell=bash
# Machines: m1

installed_cluster
run_page how-to/manifests 'cp shop.yaml'
run_page how-to/manifests 'patch configmap'

# shellcheck shell=bash
# Machines: m1

installed_cluster
run_page how-to/static-pods 'kind: Pod'

# shellcheck shell=bash
# Machines: m1

installed_cluster
FAILS='get secrets' run_page how-to/users-and-teams 'create namespace shop'

run_page how-to/users-and-teams 'openssl req -new' 2>/dev/null
eventually kubectl get configmap kube-root-ca.crt
run_page how-to/users-and-teams 'certificate approve'
run_page how-to/users-and-teams 'config set-cluster'
run_page how-to/users-and-teams 'auth whoami'

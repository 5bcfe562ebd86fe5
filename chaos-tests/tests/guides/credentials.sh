# shellcheck shell=bash
# Machines: m1

installed_cluster
on_machine m1 'umask 077; kontiki kubeconfig --user alice --group dev >alice.yaml'
kubectl create rolebinding alice --clusterrole view --user alice
kubectl create secret generic login --from-literal=password=horse

random_key='[-\w]{43}' random_id='^[-\w]{8} '
FAILS=serviceaccounts VARIES=$random_key run_page how-to/credentials 'revoke certificate alice.yaml'
VARIES=$random_id run_page how-to/credentials 'token create'
run_page how-to/credentials 'rotate secrets-key'
has secret/login .data.password "$(printf horse | base64)"

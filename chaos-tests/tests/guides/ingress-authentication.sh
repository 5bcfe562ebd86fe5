# shellcheck shell=bash

local_cluster --single
run_page how-to/ingress '$ kubectl create deployment hello'
run_page how-to/ingress-authentication 'auth-type=basic'

# shellcheck shell=bash

local_cluster --masters 1 --workers 2
run_page how-to/load-balancer '$ kubectl create deployment web'

kubectl rollout status deployment/web --timeout=2m
announcements() { kubectl get events --field-selector reason=Announced -o custom-columns=:message | grep -ow 'w[12]'; }
eventually announcements
run_page how-to/load-balancer 'chaos power-off' w1 "$(announcements | tail -n 1)"

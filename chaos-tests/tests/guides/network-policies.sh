# shellcheck shell=bash

local_cluster --single
demo_application web
kubectl run client --image=busybox:1 -- sleep 9999
up client
eventually inside client 'timeout 3 wget -qO- http://web'

print_page how-to/network-policies 'role: frontend' >policy.yaml
FAILS='timeout 3 wget' run_page how-to/network-policies '$ kubectl apply -f policy.yaml'

print_page how-to/network-policies 'name: dns-only' 'namespace: shop' 'namespace: default' | kubectl apply -f -
eventually refused 'exit code 143' inside client 'timeout 2 wget -qO- http://web'
inside client 'nslookup -type=a web.default.svc.cluster.local'

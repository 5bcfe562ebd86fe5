# shellcheck shell=bash

local_cluster --single
kubectl run client --image=busybox:1 -- sleep 9999
up client

print_page how-to/dns 'name: coredns-custom' >dns.yaml
run_page how-to/dns '$ kubectl apply -f dns.yaml'
# Transcripts do not compare addresses.
inside client 'nslookup -type=a nas.home.example' | grep -F 192.168.1.7
inside client 'nslookup -type=a shop.apps.example.com' | grep -F 192.168.1.240

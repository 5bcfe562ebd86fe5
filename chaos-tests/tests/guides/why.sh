# shellcheck shell=bash

local_cluster --single
kubectl create deployment web --image=kontiki.io/demo:1 --replicas=2 --dry-run=client -o json |
	jq '.spec.template.spec.containers[0].envFrom = [{secretRef: {name: "db"}}]' | kubectl create -f -
kubectl expose deployment web --port=80 --target-port=8080
kubectl create ingress web --rule='shop.example.com/*=web:80'

FAILS='kontiki why' run_page how-to/why 'create secret'
kontiki why ingress/web

claim uploads fast
kubectl create service clusterip api --tcp=80
FAILS='kontiki why' run_page how-to/why 'Problems:'

# shellcheck shell=bash

local_cluster --single
demo_application admin
kubectl create ingress public --rule='public.test/*=admin:80'
kubectl wait ingress/public --for=jsonpath='{.status.loadBalancer.ingress}' --timeout=2m
public=$(field ingress/public '.status.loadBalancer.ingress[0].ip')

run_page how-to/internal-ingress 'kind: IngressClass' 192.168.1.240 "$public" 192.168.1. "${public%.*}."

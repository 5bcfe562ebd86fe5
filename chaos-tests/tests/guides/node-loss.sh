# shellcheck shell=bash

local_cluster --machines 3
demo_application web --replicas=3
kubectl cordon m2 m3
counter db local
inside db-0 'touch /v/calm'
kubectl uncordon m2 m3
run_page how-to/node-loss '$ kontiki doctor'

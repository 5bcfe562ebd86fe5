# shellcheck shell=bash

local_cluster --masters 1 --workers 2 --server-arg=--rebalance-replicas
kubectl cordon w2
demo_application web --replicas=4
# The scheduler waits 20 s for the node, which is longer than an update would.
PATIENCE=90 run_page how-to/rebalance 'uncordon'

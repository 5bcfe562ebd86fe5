# shellcheck shell=bash

local_cluster --masters 1 --workers 3
kubectl cordon w2 w3
create <<<'{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {selector: {matchLabels: {app: db}},
  template: {metadata: {labels: {app: db}}, spec: {containers: [{name: db, image: "kontiki.io/demo:1"}]}}}}'
kubectl rollout status statefulset/db --timeout=2m
kubectl uncordon w2 w3

kontiki chaos power-off w1
kubectl wait --for=condition=Ready=Unknown node/w1 --timeout=2m
FAILS='kontiki why' run_page how-to/lost-nodes 'NoExecute'
test "$(field pod/db-0 .spec.nodeName)" != w1

# shellcheck shell=bash

local_cluster --single
print_page how-to/custom-resources 'kind: CustomResourceDefinition' >pools.yaml
run_page how-to/custom-resources 'apply -f pools.yaml'

kubectl patch crd pools.example.com --type=json -p '[{"op": "copy", "from": "/spec/versions/0", "path": "/spec/versions/-"},
  {"op": "replace", "path": "/spec/versions/1/name", "value": "v2"}, {"op": "replace", "path": "/spec/versions/0/storage", "value": false}]'
eventually has crd/pools.example.com '.status.storedVersions[*]' 'v1 v2'
run_page how-to/custom-resources 'kind: StorageVersionMigration'

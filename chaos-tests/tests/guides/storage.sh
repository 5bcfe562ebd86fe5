# shellcheck shell=bash

local_cluster --single
print_page how-to/storage 'kind: PersistentVolumeClaim' >app.yaml
VARIES='pvc-\S+' run_page how-to/storage 'echo hello'
VARIES='pvc-\S+' run_page how-to/storage 'volume recover default/data'

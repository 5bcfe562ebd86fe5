# shellcheck shell=bash

local_cluster --single
print_page how-to/admission-policies 'kind: ValidatingAdmissionPolicy' >max-replicas.yaml
run_page how-to/admission-policies 'apply -f max-replicas.yaml'
eventually refused 'at most 5' kubectl create deployment web --image=web --replicas=6 --dry-run=server
FAILS=replicas=6 run_page how-to/admission-policies 'kubectl scale'

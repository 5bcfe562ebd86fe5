# shellcheck shell=bash

run_page tutorials/five-minutes '$ export KUBECONFIG'
run_page tutorials/five-minutes '$ kubectl create deployment'
run_page tutorials/five-minutes 'chaos kill leader'
has deployment/web '.status.updatedReplicas} {..image' '4 kontiki.io/demo:2'
run_page tutorials/five-minutes '$ sudo target/release/kontiki chaos heal'
run_page tutorials/five-minutes 'etcdctl get'
run_page tutorials/five-minutes '$ make down'
test ! -e .kontiki

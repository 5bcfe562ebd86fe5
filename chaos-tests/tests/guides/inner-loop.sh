# shellcheck shell=bash

export CONTAINERS_STORAGE_CONF=$PWD/storage.conf
printf '[storage]\ndriver="vfs"\ngraphroot="%s"\nrunroot="%s"\n' "$PWD/containers" "$PWD/run" >storage.conf
mkdir hello && cd hello || exit

# A request that is repeated counts too, so the script checks the numbers itself.
export VARIES='(?<=visitor )\d+'

run_page tutorials/inner-loop '$ kontiki use'
print_page tutorials/inner-loop 'fn main' >main.rs
print_page tutorials/inner-loop 'kind: Deployment' >web.yaml
print_page tutorials/inner-loop 'podman build' >build.sh
run_page tutorials/inner-loop 'kubectl apply'
run_page tutorials/inner-loop 'sed -i' | tee first
run_page tutorials/inner-loop '$ sudo kontiki stop' | tee second
run_page tutorials/inner-loop '$ sudo kontiki reset' | tee third
grep -ho 'visitor [0-9]*' first second third | sort --check --unique --version-sort

run_page tutorials/inner-loop '$ sudo kontiki down'
same "$(kubectl config get-contexts -o name)" ''

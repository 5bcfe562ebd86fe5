# shellcheck shell=bash

# The command runs until it is interrupted.
start_simulator() {
	kontiki simulate "$@" >simulator.log 2>&1 &
	simulator=$!
	eventually grep Ctrl-C simulator.log
	cat simulator.log
}

kontiki up --masters 1 --workers 0 >/dev/null
export KUBECONFIG=$PWD/.kontiki/kubeconfig
run_page how-to/simulated-nodes 'kontiki simulate' 'kontiki simulate' start_simulator
run_page how-to/simulated-nodes 'kind: Deployment'
kill "$simulator"
wait "$simulator"
same "$(kubectl get nodes -o name)" ''

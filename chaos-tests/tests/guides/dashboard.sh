# shellcheck shell=bash

# The command runs until it is interrupted.
open_dashboard() {
	kontiki ui "$@" >ui.log 2>&1 &
	eventually grep http:// ui.log
	cat ui.log
}

kontiki up --masters 1 --workers 0 >/dev/null
export KUBECONFIG=$PWD/.kontiki/kubeconfig
run_page how-to/dashboard 'kontiki ui' 'kontiki ui' open_dashboard
curl --silent --fail "$(grep -o 'http://.*' ui.log)" >page.html

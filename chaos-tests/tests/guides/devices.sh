# shellcheck shell=bash

local_cluster --masters 1 --workers 1
sockets=.kontiki/hosts/w1/agent/state/kubelet/device-plugins
eventually test -S "$sockets/kubelet.sock"
"$TREE/target/tools/python/bin/python" "$TREE/testing/fixtures/device-plugin" "$sockets" &
eventually has node/w1 '.status.allocatable.example\.com/gpu' 1
run_page how-to/devices 'kind: Pod'

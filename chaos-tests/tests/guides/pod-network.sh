# shellcheck shell=bash
# Machines: m1 w1

# w1 moves to a subnet of its own, and this shell's network namespace routes between the two.
ip link set to-w1 nomaster
ip address add 10.0.1.254/24 dev to-w1
on_machine w1 'ip address flush dev eth0; ip address add 10.0.1.11/24 dev eth0; ip route add default via 10.0.1.254'

# shellcheck disable=SC2119 # it needs no flags
installed_cluster
kubectl wait --for=condition=Ready node/m1 node/w1 --timeout=2m
# The doctor also judges this machine, which may be busy.
FAILS=doctor run_page how-to/pod-network 'm1$ sudo kontiki doctor'

nft 'table ip router { chain forward { type filter hook forward priority 0; udp dport 8472 drop; }; }'
kubectl wait --for=condition=PodNetworkDegraded node/w1 --timeout=2m
run_page how-to/pod-network '$ kubectl get node w1'

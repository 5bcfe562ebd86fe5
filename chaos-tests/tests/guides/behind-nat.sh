# shellcheck shell=bash
# Machines: m1 home

# This shell's network namespace is the NAT router of `home`, and lets no new connection in.
ip address add 203.0.113.254/24 dev net0
on_machine m1 'ip address flush dev eth0; ip address add 203.0.113.1/24 dev eth0; ip route add default via 203.0.113.254'
ip link set to-home nomaster
ip address add 192.168.1.1/24 dev to-home
on_machine home 'ip address flush dev eth0; ip address add 192.168.1.20/24 dev eth0; ip route add default via 192.168.1.1'
nft 'table ip router {
	chain postrouting { type nat hook postrouting priority 100; iifname "to-home" masquerade; }
	chain forward { type filter hook forward priority 0; oifname "to-home" ct state new drop; }
}'

# shellcheck disable=SC2119 # it needs no flags
installed_cluster
kubectl run client --image=busybox:1 -- sleep 9999
up client

token=$(on_machine m1 'kontiki token create' | grep -om 1 'kontiki1\.[^ ]*')
run_page how-to/behind-nat 'home$ echo NODE_TOKEN' NODE_TOKEN "$token"

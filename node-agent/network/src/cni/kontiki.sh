#!/bin/sh
# Kontiki's built-in pod network as Multus' default network. The agent writes this file.
# It connects the pod when ADD opens the FIFO with the result, and disconnects it by itself.
PATH=$PATH:/usr/bin:/bin
version=$(tr -d ' \t\r\n' | sed -n 's/.*"cniVersion":"\([0-9.]*\)".*/\1/p')
case $CNI_COMMAND in
VERSION) echo '{"cniVersion":"1.1.0","supportedVersions":["0.3.0","0.3.1","0.4.0","1.0.0","1.1.0"]}' ;;
ADD)
	result=/run/kontiki-cni/$CNI_CONTAINERID
	if [ "$CNI_IFNAME" != eth0 ] || [ ! -e "$result" ]; then
		echo "{\"cniVersion\":\"$version\",\"code\":7,\"msg\":\"kontiki can only be the default network, of an agent that has --cni\"}"
		exit 1
	fi
	sed "s/^{/{\"cniVersion\":\"$version\",/" "$result"
	;;
esac

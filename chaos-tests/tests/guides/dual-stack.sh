# shellcheck shell=bash

local_cluster --single --dual-stack
kubectl run client --image=busybox:1 -- sleep 9999
up client

VARIES='fd00:[0-9a-f:]+' run_page how-to/dual-stack '$ kubectl create deployment web'

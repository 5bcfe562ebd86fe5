# shellcheck shell=bash

local_cluster --masters 1 --workers 1
# What a driver would publish. Without the driver itself, pods are scheduled but do not start.
create <<END
{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: gpu.example.com}, spec: {}}
---
{apiVersion: resource.k8s.io/v1, kind: ResourceSlice, metadata: {name: w1}, spec: {
  driver: gpu.example.com, nodeName: w1, pool: {name: w1, generation: 1, resourceSliceCount: 1},
  devices: [{name: gpu-0, capacity: {memory: {value: 8Gi}}}, {name: gpu-1, capacity: {memory: {value: 80Gi}}}]}}
END
print_page how-to/dynamic-resource-allocation 'kind: ResourceClaimTemplate' example.com/train kontiki.io/demo:1 >train.yaml
run_page how-to/dynamic-resource-allocation 'apply -f train.yaml'

sed 's/name: train/&-2/' train.yaml | kubectl apply -f -
eventually told train-2 'cannot allocate all claims'
FAILS=why run_page how-to/dynamic-resource-allocation 'kontiki why'

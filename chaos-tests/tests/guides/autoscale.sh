# shellcheck shell=bash

local_cluster --single
# Each pod is busy up to its limit, which is above the page's target.
create <<<"{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}}, template: {
  metadata: {labels: {app: web}}, spec: {terminationGracePeriodSeconds: 0,
  containers: [{name: demo, image: 'kontiki.io/demo:1', args: [spin, '600'], resources: {limits: {cpu: 200m}}}]}}}}"
VARIES='cpu: \d+%' run_page how-to/autoscale 'kubectl autoscale'
print_page how-to/autoscale 'minReplicas: 0' | kubectl apply -f -

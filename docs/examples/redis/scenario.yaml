# Redis with Sentinel loses acknowledged writes. `kontiki chaos shrink` finds the step that causes it.
apiVersion: chaos.kontiki.io/v1
kind: Scenario
spec:
  checks:
  - name: deploy afresh
    when: before
    limit: 3m
    command: |
      set -e
      kubectl delete -f app.yaml --ignore-not-found --cascade=foreground
      kubectl apply -f app.yaml
      kubectl wait pod/client --for=condition=Ready --timeout=2m
      kubectl exec client -- /app/settled
  - name: Redis keeps every write
    when: after
    limit: 2m
    command: kubectl exec client -- /app/verify
  steps:
  - {fault: pod-pause, victim: {pods: [client]}, for: 1s}
  - {fault: pod-loss, victim: {pods: [redis-1]}, for: 2s, with: {percent: 10}}
  - {fault: dns-error, victim: {pods: [client]}, for: 3s}
  - {fault: pod-slow, victim: {pods: [redis-2]}, for: 2s, with: {rate: 1mbit}}
  - {fault: pod-pause, victim: {pods: [redis-1]}, for: 1s, with: {containers: [redis]}}
  - {fault: pause, victim: {host: leader}, for: 1s}
  # The primary loses the other servers and their Sentinels, but not its client.
  - fault: pod-partition
    victim: {command: kubectl exec client -- /app/primary}
    with: {peers: {labels: app=redis}}
    for: 20s
  - {fault: pod-partition, victim: {pods: [client]}, for: 4s}
  - {fault: pod-loss, victim: {pods: [redis-2]}, for: 2s, with: {percent: 10}}
  - {fault: pause, victim: {pods: [redis-2]}, for: 1s}

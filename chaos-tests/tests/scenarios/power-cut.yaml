# Only the check `unflushed` fails.
apiVersion: chaos.kontiki.io/v1
kind: Scenario
spec:
  checks:
  - {name: deploy, when: before, command: kubectl apply -f store.yaml && kubectl wait pod/store --for=condition=Ready --timeout=1m}
  - {name: serves, http: "http://store/large", limit: 1m}
  - {name: flushed, when: after, job: {containers: [{name: get, image: "busybox:1", command: [sh, -c, "wget -O- http://store/flushed | grep a"]}]}}
  - {name: unflushed, when: after, command: kubectl exec store -- grep a /data/unflushed}
  steps:
  - {fault: pod-partition, victim: {labels: app=store}, for: 5s, with: {direction: in}}
  - fault: power-off
    beside: true
    after: 1s
    for: 100ms
    victim:
      command: kubectl exec store -- sh -c 'echo a | dd of=/data/flushed conv=fsync; echo a >/data/unflushed; hostname'

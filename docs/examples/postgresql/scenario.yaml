# In a power cut, PostgreSQL loses commits with SYNCHRONOUS_COMMIT=off, and none with the default.
apiVersion: chaos.kontiki.io/v1
kind: Scenario
spec:
  checks:
  - name: deploy afresh
    when: before
    limit: 5m
    command: |
      set -e
      kubectl delete -f app.yaml --ignore-not-found
      kubectl apply -f app.yaml
      kubectl wait pod/db pod/writer --for=condition=Ready --timeout=4m
      # This image creates its database without flushing it.
      kubectl exec db -- sync -f /var/lib/postgresql
      kubectl exec writer -- sh -c "echo ${SYNCHRONOUS_COMMIT:-on} >/tmp/mode; until [ -s /tmp/acknowledged ]; do sleep 0.1; done"
  - name: the database returns
    when: after
    limit: 2m
    command: until kubectl exec writer -- pg_isready; do sleep 1; done
  - name: every commit is kept
    when: after
    command: |
      set -e
      last=$(kubectl exec writer -- tail -1 /tmp/acknowledged)
      kept=$(kubectl exec writer -- psql -Atc "select count(*) from commits where n <= $last")
      echo "$((last - kept)) of $last commits are lost"
      [ "$kept" = "$last" ]
  steps:
  - {fault: power-off, victim: {labels: app=db}, after: 3s, for: 2s}

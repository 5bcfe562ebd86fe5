- name: top-and-scrape
  about: kubectl top shows a pod and its node, and a bearer token opens exactly the kubelet paths that its role names.
  stock: it has no metrics-server
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    containers: [{name: measured, image: "busybox:1", command: [sleep, "300"], readinessProbe: {exec: {command: ["true"]}, timeoutSeconds: 30}}]
    E
    trap 'kubectl delete clusterrole,clusterrolebinding "$ns" >/dev/null' EXIT
    kubectl create clusterrole "$ns" --verb=get --resource=nodes/metrics >/dev/null
    kubectl create clusterrolebinding "$ns" --clusterrole="$ns" --serviceaccount="$ns:default" >/dev/null
    up p
    token=$(k create token default)
    agent=https://$(field p '{.status.hostIP}'):10250
    k get configmap kube-root-ca.crt -o 'jsonpath={.data.ca\.crt}' >ca
    scrape() { curl --silent --max-time 30 --cacert ca --oauth2-bearer "$1" --output body --write-out '%{http_code}\n' "$agent$2"; }
    scrape "$token" /metrics/resource
    grep -cE "^container_memory_working_set_bytes\{container=\"measured\",namespace=\"$ns\",pod=\"p\"\} [1-9]" body
    scrape "$token" /metrics/cadvisor
    grep -c "^container_network_receive_bytes_total{.*namespace=\"$ns\",pod=\"p\",interface=\"eth0\"}" body
    scrape "$token" /metrics
    grep -cE "^kubelet_(node_name.node=\"$(first_node)\".|pod_start_duration_seconds_count|runtime_operations_total.*start_container..|certificate_manager_server_ttl_seconds) [1-9]" body
    scrape "$token" /metrics/probes
    grep -c "^prober_probe_total{container=\"measured\",namespace=\"$ns\",.*\"Readiness\",result=\"successful\"} [1-9]" body
    scrape "$token" /metrics/slis
    scrape "$token" /stats/summary
    scrape "$token" "/containerLogs/$ns/p/measured"
    scrape "x$token" /metrics/resource
    within 60 api "/apis/metrics.k8s.io/v1/namespaces/$ns/pods/p"
    top() { k top "${@:2}" --no-headers | grep -cE "$1"; }
    once 60 top '^p +measured +[0-9]+m +[0-9]+Mi' pods --containers
    once 60 top ' [0-9]+m +[0-9]+% +[0-9]+Mi +[0-9]+%' nodes
    api /metrics | grep -cE '^(workqueue_adds_total\{name="namespace"\}|scheduler_schedule_attempts_total\{.*"scheduled"\}) [1-9]'
  expect: |-
    200
    1
    200
    1
    200
    4
    200
    1
    200
    403
    403
    401
    1
    1
    2

- name: autoscale
  about: kubectl autoscale adds replicas under real CPU load, and removes them when it ends.
  stock: it has no metrics-server
  run: |
    k create -f - >/dev/null <<'E'
    apiVersion: apps/v1
    kind: Deployment
    metadata: {name: web}
    spec:
      selector: {matchLabels: {app: web}}
      template:
        metadata: {labels: {app: web}}
        spec:
          terminationGracePeriodSeconds: 1
          containers:
          - name: c
            image: busybox:1
            command: [sh, -c, "while :; do [ -e /busy ] || sleep 1; done"]
            resources: {requests: {cpu: 40m}, limits: {cpu: 150m}}
    E
    k autoscale deployment web --min=1 --max=3 --cpu-percent=80 >/dev/null 2>&1
    k patch hpa web -p '{"spec": {"behavior": {"scaleDown": {"stabilizationWindowSeconds": 5}}}}' >/dev/null
    has() { [ "$(look "$1" web -o "jsonpath=$2")" = "$3" ]; }
    within 90 has hpa '{.status.conditions[?(@.type=="ScalingActive")].reason}' ValidMetricFound && echo measured
    first=$(k get pods -o name)
    k exec "$first" -- touch /busy
    within 90 has deployment '{.status.readyReplicas}' 3 && echo up
    k exec "$first" -- rm /busy
    within 120 has deployment '{.spec.replicas}' 1 && echo down
    within 30 events web SuccessfulRescale && events web SuccessfulRescale | sed 's/.*reason: //' | sort -u
  expect: |-
    measured
    up
    down
    All metrics below target
    cpu resource utilization (percentage of request) above target
  slow: true

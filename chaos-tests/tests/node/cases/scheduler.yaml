- name: pod-affinity
  about: Anti-affinity keeps a pod Pending until its rival is gone, and affinity until its partner has come.
  run: |
    near() { pod "$1" "$2" <<E
    terminationGracePeriodSeconds: 0
    affinity: {$3: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}]}}
    containers: [{name: c, image: "busybox:1", command: [sleep, "600"]}]
    E
    }
    why() { within 60 events "$1" FailedScheduling && events "$1" FailedScheduling | sed -n '1s/\. .*//p'; }
    near follower client podAffinity
    why follower
    near first web podAntiAffinity
    up first follower
    near second web podAntiAffinity
    why second
    k delete pod first >/dev/null
    up second
    events second NotEnforced || echo "no warning"
  expect: |
    0/1 nodes are available: 1 node(s) didn't match pod affinity rules
    0/1 nodes are available: 1 node(s) didn't match pod anti-affinity rules
    no warning

- name: preemption
  about: A pod of higher priority takes the place of the lower one that no disruption budget protects.
  run: |
    node=$(first_node)
    # A resource of this case alone, so that no other case's pod can become a victim.
    offer() { api "/api/v1/nodes/$node/status" -X PATCH -H 'Content-Type: application/merge-patch+json' \
      -d "{\"status\": {\"capacity\": {\"example.test/seat\": $1}, \"allocatable\": {\"example.test/seat\": $1}}}" >/dev/null; }
    trap 'offer null; kubectl delete priorityclass "$ns" >/dev/null' EXIT
    offer '"2"'
    kubectl create priorityclass "$ns" --value=100 >/dev/null
    seated() { pod "$1" <<E
    ${2:-}
    terminationGracePeriodSeconds: 1
    containers: [{name: c, image: "busybox:1", command: [sleep, "600"], resources: {limits: {example.test/seat: "1"}}}]
    E
    }
    # Without the budget the younger pod would be the victim.
    seated older
    up older
    k patch pod older -p '{"metadata": {"finalizers": ["example.test/hold"]}}' >/dev/null
    echo older >>"$CASE_DIR/held"
    seated protected
    up protected
    k create -f - >/dev/null <<E
    {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "b"},
     "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "protected"}}}}
    E
    counted() { [ "$(k get pdb b -o 'jsonpath={.status.currentHealthy}')" = 1 ]; }
    within 60 counted
    within 30 seated urgent "priorityClassName: $ns"
    up urgent protected
    field older '{range .status.conditions[?(@.type=="DisruptionTarget")]}{.status} {.reason} {.message}{"\n"}{end}'
    within 120 events older Preempted
    # kube-scheduler may preempt a pod again before its cache shows the first deletion.
    events older Preempted | sed "s/$(field urgent '{.metadata.uid}')/URGENT/; s/$node\$/NODE/" | uniq
    echo "protected is deleted: $(field protected '{.metadata.deletionTimestamp}')."
  expect: |
    True PreemptionByScheduler default-scheduler: preempting to accommodate a higher priority pod
    Preempted by pod URGENT on node NODE
    protected is deleted: .

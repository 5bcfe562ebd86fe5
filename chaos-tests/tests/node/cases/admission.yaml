- name: node-admission
  about: A node refuses a pod that is bound to it by nodeName and does not fit or does not match.
  run: |
    node=$(kubectl get nodes -o 'jsonpath={.items[0].metadata.name}')
    pod large <<E
    nodeName: $node
    restartPolicy: Never
    containers: [{name: c, image: "busybox:1", command: ["true"], resources: {requests: {cpu: "2000"}}}]
    E
    pod choosy <<E
    nodeName: $node
    restartPolicy: Never
    nodeSelector: {disk: none-such}
    containers: [{name: c, image: "busybox:1", command: ["true"]}]
    E
    for p in large choosy; do within 60 ended $p; done
    echo "$(field large '{.status.phase} {.status.reason}'), $(field choosy '{.status.phase} {.status.reason}')"
  expect: Failed OutOfcpu, Failed NodeAffinity

- name: runtime-class-handler
  about: A pod whose RuntimeClass names a handler that the node lacks does not run.
  run: |
    trap 'kubectl delete runtimeclass "$ns" >/dev/null' EXIT
    kubectl create -f - >/dev/null <<E
    {"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "metadata": {"name": "$ns"}, "handler": "no-such-handler"}
    E
    create() { pod p <<E
    restartPolicy: Never
    runtimeClassName: $ns
    containers: [{name: c, image: "busybox:1", command: [echo, ran]}]
    E
    }
    within 30 create
    told() { look events -o 'jsonpath={.items[?(@.type=="Warning")].message}' | grep no-such-handler; }
    within 60 told && echo "an Event names the handler"
    echo "started: $(field p '{.status.containerStatuses[0].containerID}')."
  expect: |
    an Event names the handler
    started: .

- name: oci-runtime
  about: The handler runc is the node's runc, which runs probes and exec too, and whose errors are Events.
  stock: containerd's handlers and messages are its own
  run: |
    trap 'kubectl delete runtimeclass "$ns" >/dev/null' EXIT
    kubectl create -f - >/dev/null <<E
    {apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: $ns}, handler: runc}
    E
    create() { pod "$1" <<E
    restartPolicy: Never
    terminationGracePeriodSeconds: 0
    runtimeClassName: $ns
    containers: [{name: c, image: "busybox:1", command: [$2, "300"], readinessProbe: {exec: {command: ["true"]}, timeoutSeconds: 20}}]
    E
    }
    within 30 create p sleep
    within 30 create bad no-such-program
    up p
    k exec p -- hostname
    told() { events bad Failed | grep 'runc create failed.*no-such-program'; }
    within 60 told && echo "an Event has the error of runc"
    kubectl get node "$(first_node)" -o 'jsonpath={.status.runtimeHandlers[?(@.name=="runc")].features.userNamespaces}'
  expect: |
    p
    an Event has the error of runc
    false

- name: unsafe-sysctl
  about: A pod that asks for a sysctl outside the safe set is refused with SysctlForbidden.
  run: |
    pod p <<'E'
    restartPolicy: Never
    securityContext: {sysctls: [{name: kernel.msgmax, value: "12345"}]}
    containers: [{name: c, image: "busybox:1", command: [cat, /proc/sys/kernel/msgmax]}]
    E
    within 60 ended p
    echo "$(field p '{.status.phase} {.status.reason}')$(k logs p 2>/dev/null | sed 's/^/with the value set to /')"
  expect: Failed SysctlForbidden

- name: reasons
  about: A pod that is bound to a node which cannot run it fails with the kubelet's reason, and with an Event.
  run: |
    node=$(first_node)
    try() { pod "$1" <<E
    nodeName: $node
    ${3:-}
    containers: [{name: c, image: "busybox:1", command: ["true"], $2}]
    E
    }
    try memory 'resources: {requests: {memory: 1000Ti}}'
    try storage 'resources: {requests: {ephemeral-storage: 1Pi}}'
    try init 'args: []' 'initContainers: [{name: i, image: "busybox:1", resources: {requests: {cpu: "2000"}}}]'
    try os 'args: []' 'os: {name: windows}'
    try affinity 'args: []' 'affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: NotIn, values: [linux]}]}]}}}'
    for p in memory storage init os affinity; do
      within 60 ended $p
      field $p "$p: {.status.phase} {.status.reason}"'{"\n"}'
    done
    field memory '{.status.message}{"\n"}' | sed -E 's/[0-9]+/N/g'
    within 120 events memory OutOfmemory && echo Event
  expect: |
    memory: Failed OutOfmemory
    storage: Failed OutOfephemeral-storage
    init: Failed OutOfcpu
    os: Failed PodOSNotSupported
    affinity: Failed NodeAffinity
    Pod was rejected: Node didn't have enough resource: memory, requested: N, used: N, capacity: N
    Event

- name: host-port-conflict
  about: A host port is refused while another pod has it for the same protocol, and is free again when that pod is gone.
  run: |
    node=$(first_node)
    try() { pod "$1" <<E
    nodeName: $node
    terminationGracePeriodSeconds: 1
    containers: [{name: c, image: "busybox:1", command: [sleep, "300"], ports: [{containerPort: 80, hostPort: 18474, $2}]}]
    E
    }
    try first 'protocol: TCP'; up first
    try second 'hostIP: 127.0.0.1'; try udp 'protocol: UDP'
    within 60 ended second; state second; echo
    up udp
    k delete pod first >/dev/null
    try third 'protocol: TCP'; up third; state third
  expect: |
    Failed NodePorts
    Running

- name: overhead
  about: A RuntimeClass's overhead counts when the node admits a pod.
  run: |
    trap 'kubectl delete runtimeclass "$ns" >/dev/null' EXIT
    kubectl create -f - >/dev/null <<E
    {apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: $ns}, handler: runc, overhead: {podFixed: {cpu: "2000"}}}
    E
    create() { pod p <<E
    nodeName: $(first_node)
    runtimeClassName: $ns
    containers: [{name: c, image: "busybox:1", command: ["true"]}]
    E
    }
    within 30 create
    within 60 ended p; state p
  expect: Failed OutOfcpu

- name: safe-sysctls
  about: Safe sysctls are set in the pod, in either spelling.
  run: |
    pod p <<'E'
    restartPolicy: Never
    securityContext: {sysctls: [{name: kernel.shm_rmid_forced, value: "1"}, {name: net/ipv4/ip_local_port_range, value: "2000 3000"}, {name: net.ipv4.tcp_keepalive_time, value: "77"}]}
    containers: [{name: c, image: "busybox:1", command: [sysctl, -n, kernel.shm_rmid_forced, net.ipv4.ip_local_port_range, net.ipv4.tcp_keepalive_time]}]
    E
    output p | tr '\t' ' '
  expect: 1 2000 3000 77

- name: apparmor-profile
  about: A pod that asks for an AppArmor profile which the node has not loaded does not run.
  run: |
    pod p <<'E'
    restartPolicy: Never
    securityContext: {appArmorProfile: {type: Localhost, localhostProfile: no-such-profile}}
    containers: [{name: c, image: "busybox:1", command: [echo, ran]}]
    E
    # A node with AppArmor fails to create the container; one without it rejects the pod.
    refused() { is p '{.status.reason}{.status.containerStatuses[0].state.waiting.reason}' 'AppArmor.*|CreateContainer.*Error'; }
    within 60 refused && echo refused || state p
  expect: refused

- name: file-capability
  about: A program with a file capability that the pod adds gets it as a user other than root, also with allowPrivilegeEscalation false.
  run: |
    pod p <<'E'
    restartPolicy: Never
    volumes: [{name: v, emptyDir: {}}]
    initContainers:
    - {name: i, image: "debian:12", command: [sh, -c, "cp /usr/bin/grep /v/grep && setcap cap_net_bind_service=+ep /v/grep"], volumeMounts: [{name: v, mountPath: /v}]}
    containers:
    - name: c
      image: debian:12
      command: [/v/grep, -oP, 'CapEff:\s+\K.*', /proc/self/status]
      volumeMounts: [{name: v, mountPath: /v}]
      securityContext: {runAsUser: 1000, allowPrivilegeEscalation: false, capabilities: {drop: [ALL], add: [NET_BIND_SERVICE]}}
    E
    within 60 ended p
    echo "CapEff $(k logs p -c c 2>&1)"
  expect: CapEff 0000000000000400

- name: host-users
  about: With hostUsers false a pod has a user namespace of its own, or it does not start.
  run: |
    pod p <<'E'
    restartPolicy: Never
    hostUsers: false
    containers: [{name: c, image: "busybox:1", command: [sh, -c, "echo $(cat /proc/self/uid_map)"]}]
    E
    within 60 ended p
    k logs p | awk '{ print $1, ($2 > 0 ? "mapped" : "root of the node"), $3 }'
  expect: 0 mapped 65536
  stock: containerd 1.6 has no user namespaces.

- name: share-process-namespace
  about: With shareProcessNamespace, one container sees the processes of another.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    shareProcessNamespace: true
    containers:
    - {name: a, image: "busybox:1", command: [sleep, "301"]}
    - {name: b, image: "busybox:1", command: [sleep, "302"]}
    E
    up p
    k exec p -c b -- ps -o args | grep '^sleep' | sort | paste -sd,
  expect: sleep 301,sleep 302

- name: cpu-weight-without-request
  about: A container without a CPU request has the least weight, not more than its neighbour that asks for some.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    containers:
    - {name: asks, image: "busybox:1", command: [sleep, "300"], resources: {requests: {cpu: 100m}}}
    - {name: modest, image: "busybox:1", command: [sleep, "300"]}
    E
    up p
    weight() { k exec p -c "$1" -- sh -c 'cat /sys/fs/cgroup/cpu.weight /sys/fs/cgroup/cpu*/cpu.shares 2>/dev/null | head -1'; }
    a=$(weight asks); m=$(weight modest)
    echo "$( ((0 < m && m < a)) && echo 'less without a request' || echo "$m without a request, $a with 100m")"
  expect: less without a request

- name: apparmor-annotation
  about: The older AppArmor annotation is copied to the container's securityContext, where the node reads it.
  run: |
    k create --dry-run=server -f - -o 'jsonpath={.spec.containers[0].securityContext.appArmorProfile}' 2>/dev/null <<'E'
    apiVersion: v1
    kind: Pod
    metadata:
      name: p
      annotations: {container.apparmor.security.beta.kubernetes.io/c: localhost/mine}
    spec:
      containers: [{name: c, image: "busybox:1"}]
    E
  expect: '{"localhostProfile":"mine","type":"Localhost"}'

- name: user-and-process-namespaces-with-host-port
  about: A shared process namespace, a user namespace and a host port work together.
  run: |
    pod p <<'E'
    shareProcessNamespace: true
    hostUsers: false
    containers:
    - {name: a, image: "busybox:1", command: [sleep, "1111"]}
    - name: b
      image: busybox:1
      command: [sh, -c, "echo hello >/tmp/index.html; exec httpd -f -p 8080 -h /tmp"]
      ports: [{containerPort: 8080, hostPort: 18473}]
      readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
    E
    up p
    # httpd forks for each connection, also for those of the probe.
    k exec p -c a -- ps -o args | grep -o '^httpd' | uniq
    k exec p -c a -- cat /proc/self/uid_map | awk '{ print ($2 > 0 ? "mapped" : "root of the node") }'
    curl --silent --max-time 30 "http://$(field p '{.status.hostIP}'):18473/"
  expect: |
    httpd
    mapped
    hello
  stock: containerd 1.6 has no user namespaces.

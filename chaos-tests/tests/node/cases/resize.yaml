- name: in-place
  about: New CPU and memory values reach the running container's cgroup and its status without a restart.
  run: |
    pod p <<'E'
    containers: [{name: c, image: "busybox:1", command: [sleep, "300"], resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {cpu: 500m, memory: 64Mi}}}]
    E
    up p
    resize() {
      k patch pod p --subresource=resize -p "{\"spec\":{\"containers\":[{\"name\":\"c\",\"resources\":{\"requests\":{\"cpu\":\"$1\"},\"limits\":{\"cpu\":\"$2\",\"memory\":\"$3\"}}}]}}" >/dev/null
      within 60 is p '{.status.containerStatuses[0].resources.limits.memory} {.status.conditions[?(@.type=="PodResizeInProgress")].status}' "$3 "
      field p '{range .status.containerStatuses[0]}{.allocatedResources.cpu} {.resources.requests.cpu} {.resources.limits.cpu} {.resources.limits.memory} restarts={.restartCount}{end} generation={.status.observedGeneration} '
      k exec p -- sh -c 'cd /sys/fs/cgroup; cat memory.max cpu.max memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us 2>/dev/null; true' | cut -d' ' -f1 | paste -sd' '
    }
    resize 20m 800m 128Mi
    resize 15m 400m 48Mi
  expect: |
    20m 20m 800m 128Mi restarts=0 generation=2 134217728 80000
    15m 15m 400m 48Mi restarts=0 generation=3 50331648 40000

- name: restart-policy
  about: A resize restarts only the container whose resizePolicy asks for it, which then sees the new value.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    containers:
    - name: a
      image: busybox:1
      command: [sh, -c, "echo limit=$LIMIT; exec sleep 300"]
      env: [{name: LIMIT, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1Mi}}}]
      resources: {limits: {memory: 32Mi}}
      resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]
    - {name: b, image: "busybox:1", command: [sleep, "300"], resources: {limits: {memory: 32Mi}}}
    E
    up p
    k patch pod p --subresource=resize -p '{"spec":{"containers":[{"name":"a","resources":{"limits":{"memory":"64Mi"}}},{"name":"b","resources":{"limits":{"memory":"64Mi"}}}]}}' >/dev/null
    seen='{.status.containerStatuses[*].resources.limits.memory} {.status.containerStatuses[*].restartCount}'
    within 60 is p "$seen" '64Mi 64Mi 1 0'
    within 60 logged p limit=64 -c a
    field p "$seen "; k logs p -c a
  expect: 64Mi 64Mi 1 0 limit=64

- name: infeasible
  about: A resize beyond the node is refused and changes nothing.
  run: |
    pod p <<'E'
    containers: [{name: c, image: "busybox:1", command: [sleep, "300"], resources: {requests: {cpu: 10m}}}]
    E
    up p
    resize() { k patch pod p --subresource=resize -p "{\"spec\":{\"containers\":[{\"name\":\"c\",\"resources\":{\"requests\":{\"cpu\":\"$1\"}}}]}}" >/dev/null; }
    seen='[{.status.conditions[?(@.type=="PodResizePending")].reason}] {.status.containerStatuses[0].allocatedResources.cpu} {.status.containerStatuses[0].resources.requests.cpu} {.status.phase}'
    (resize 2000 2>&1 || true) | grep -o 'enough allocatable resources: cpu'; field p "$seen"; echo
    resize 20m; within 60 is p "$seen" '.. 20m 20m.*'; field p "$seen"
  expect: |
    enough allocatable resources: cpu
    [] 10m 10m Running
    [] 20m 20m Running
  stock: Kubernetes 1.34 accepts the resize, and its kubelet reports it as Infeasible.

- name: deferred
  about: A resize that fits the node but not beside its other pods is Deferred, and happens when they are gone.
  run: |
    cpu=$(kubectl get nodes -o 'jsonpath={.items[0].status.allocatable.cpu}')
    [[ $cpu = *m ]] || cpu+=000
    most=$((${cpu%m} * 6 / 10))m
    for p in other:$most p:10m; do pod "${p%:*}" <<E
    terminationGracePeriodSeconds: 1
    containers: [{name: c, image: "busybox:1", command: [sleep, "300"], resources: {requests: {cpu: ${p#*:}}}}]
    E
    done
    up other p
    k patch pod p --subresource=resize -p "{\"spec\":{\"containers\":[{\"name\":\"c\",\"resources\":{\"requests\":{\"cpu\":\"$most\"}}}]}}" >/dev/null
    pending='{.status.conditions[?(@.type=="PodResizePending")].reason}'
    within 60 is p "$pending" '.+'; field p "$pending "
    k delete pod other >/dev/null
    within 90 is p "$pending{.status.containerStatuses[0].allocatedResources.cpu}" '[0-9]+m?' && echo resized
    k delete pod p >/dev/null
  expect: Deferred resized
  alone: true

- name: sidecar
  about: A sidecar is resized in place too, and keeps its new limit when it restarts.
  run: |
    pod p <<'E'
    initContainers:
    - name: s
      image: busybox:1
      restartPolicy: Always
      command: [sh, -c, "until test -e /tmp/end; do sleep 0.3; done"]
      resources: {limits: {memory: 32Mi}}
    containers: [{name: c, image: "busybox:1", command: [sleep, "300"], resources: {limits: {memory: 32Mi}}}]
    E
    up p
    k patch pod p --subresource=resize -p '{"spec":{"initContainers":[{"name":"s","resources":{"limits":{"memory":"128Mi"}}}]}}' >/dev/null
    limit() { k exec p -c s -- sh -c 'cd /sys/fs/cgroup; cat memory.max memory/memory.limit_in_bytes 2>/dev/null; true'; }
    within 60 is p '{.status.initContainerStatuses[0].resources.limits.memory}' 128Mi; limit
    # More than the pod had before: its own cgroup must have grown too.
    k exec p -c s -- dd if=/dev/zero of=/dev/null bs=90M count=1 2>/dev/null && echo fits
    k exec p -c s -- touch /tmp/end 2>/dev/null
    within 90 is p '{.status.initContainerStatuses[0].restartCount} {.status.initContainerStatuses[0].started}' '1 true'; limit
  expect: |
    134217728
    fits
    134217728

- name: below-usage
  about: A memory limit is not lowered below what the container uses; the resize stays in progress with an error.
  run: |
    pod p <<'E'
    containers:
    - name: c
      image: busybox:1
      command: [sh, -c, "dd if=/dev/zero of=/dev/shm/f bs=1M count=40; echo full; exec sleep 300"]
      resources: {requests: {memory: 8Mi}, limits: {memory: 100Mi}}
    E
    within 90 logged p full; up p
    k patch pod p --subresource=resize -p '{"spec":{"containers":[{"name":"c","resources":{"limits":{"memory":"20Mi"}}}]}}' >/dev/null
    why='{.status.conditions[?(@.type=="PodResizeInProgress")].reason}'
    within 60 is p "$why" '.+'
    field p "$why {.status.containerStatuses[0].resources.limits.memory} restarts={.status.containerStatuses[0].restartCount}"
  expect: Error 100Mi restarts=0

- name: pod-level
  about: A pod-level limit reaches the containers that have none, in place or by the restart that their policy asks for.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {cpu: 500m, memory: 64Mi}}
    containers:
    - {name: a, image: "busybox:1", command: [sleep, "300"], resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]}
    - {name: b, image: "busybox:1", command: [sleep, "300"]}
    E
    up p
    field p '{.status.allocatedResources.cpu} {.status.allocatedResources.memory}'; echo
    k patch pod p --subresource=resize -p '{"spec":{"resources":{"requests":{"cpu":"20m"},"limits":{"cpu":"800m","memory":"128Mi"}}}}' >/dev/null
    seen='{.status.allocatedResources.cpu} {.status.resources.limits.memory} {.status.containerStatuses[*].restartCount} {.status.containerStatuses[*].ready}'
    within 60 is p "$seen" '20m 128Mi 1 0 true true'; field p "$seen"; echo
    for c in a b; do
      k exec p -c $c -- sh -c 'cd /sys/fs/cgroup; cat memory.max cpu.max memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us 2>/dev/null; true' | cut -d' ' -f1 | paste -sd' '
    done
  expect: |
    10m 16Mi
    20m 128Mi 1 0 true true
    134217728 80000
    134217728 80000
  stock: Kubernetes 1.34 cannot resize pod-level resources.

- name: init-container
  about: A running init container is resized in place.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    initContainers: [{name: i, image: "busybox:1", command: [sleep, "300"], resources: {limits: {memory: 32Mi}}}]
    containers: [{name: c, image: "busybox:1", resources: {limits: {memory: 32Mi}}}]
    E
    within 90 is p '{.status.initContainerStatuses[0].state.running.startedAt}' '.+'
    k patch pod p --subresource=resize -p '{"spec":{"initContainers":[{"name":"i","resources":{"limits":{"memory":"64Mi"}}}]}}' >/dev/null
    within 60 is p '{.status.initContainerStatuses[0].resources.limits.memory}' 64Mi
    field p 'restarts={.status.initContainerStatuses[0].restartCount} '
    k exec p -c i -- sh -c 'cd /sys/fs/cgroup; cat memory.max memory/memory.limit_in_bytes 2>/dev/null; true'
  expect: restarts=0 67108864
  stock: Kubernetes 1.34 resizes only sidecars among init containers.

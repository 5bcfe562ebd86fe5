- name: ephemeral-storage-limit
  about: Pods that write more than their ephemeral-storage limit or an emptyDir's sizeLimit are evicted.
  run: |
    pod limit <<'E'
    terminationGracePeriodSeconds: 1
    restartPolicy: Never
    containers:
    - {name: c, image: "busybox:1", command: [sh, -c, "dd if=/dev/zero of=/f bs=1M count=10; sleep 300"], resources: {limits: {ephemeral-storage: 2Mi}}}
    E
    pod volume <<'E'
    terminationGracePeriodSeconds: 1
    restartPolicy: Never
    volumes: [{name: v, emptyDir: {sizeLimit: 2Mi}}]
    containers:
    - {name: c, image: "busybox:1", command: [sh, -c, "dd if=/dev/zero of=/v/f bs=1M count=10; sleep 300"], volumeMounts: [{name: v, mountPath: /v}]}
    E
    both() { ended limit && ended volume; }
    within 150 both
    echo "$(field limit '{.status.phase} {.status.reason}'), $(field volume '{.status.phase} {.status.reason}')"
  expect: Failed Evicted, Failed Evicted
  slow: true

- name: memory-emptydir-size
  about: A memory emptyDir is no larger than the pod's memory limit.
  run: |
    pod p <<'E'
    restartPolicy: Never
    volumes: [{name: v, emptyDir: {medium: Memory}}]
    containers:
    - name: c
      image: busybox:1
      command: [sh, -c, "df -m /dev/shm | awk 'NR>1{print $2, \"MiB\"}'"]
      resources: {limits: {memory: 64Mi}}
      volumeMounts: [{name: v, mountPath: /dev/shm}]
    E
    output p
  expect: 64 MiB

- name: cgroup-version-from-mounts
  about: A container that tells the cgroup version from its mounts finds its limits, also on a node with both versions.
  run: |
    pod p <<'E'
    restartPolicy: Never
    containers:
    - name: c
      image: busybox:1
      command:
      - sh
      - -c
      - |
        cd /sys/fs/cgroup
        if grep -q cgroup2 /proc/mounts; then cut -d' ' -f1 memory.max cpu.max; else cat memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us; fi
      resources: {requests: {cpu: 1m}, limits: {cpu: 500m, memory: 64Mi}}
    E
    output p
  expect: 67108864 50000

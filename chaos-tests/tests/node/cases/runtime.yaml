- name: identity-of-a-user
  about: A user other than root has its primary group among its groups, a home, a working directory and its own streams.
  run: |
    pod p <<'E'
    restartPolicy: Never
    securityContext: {runAsUser: 1000, runAsGroup: 3000, supplementalGroups: [2000], fsGroup: 4000}
    containers:
    - name: c
      image: busybox:1
      workingDir: /work/here
      env: [{name: HOME, value: ""}]
      command: [sh, -c, "echo $(grep Groups /proc/self/status) $HOME $(stat -c %a:%u /work . /dev /dev/shm) >/dev/stdout"]
    E
    output p
  expect: "Groups: 2000 3000 4000 / 755:0 755:0 755:0 1777:0"

- name: localhost-seccomp
  about: A container waits for its Localhost seccomp profile, and is then filtered by it.
  run: |
    if [ -n "${KONTIKI_DIR:-}" ]; then root=$(echo "$KONTIKI_DIR"/hosts/*/agent/state); else root=/var/lib/kubelet; fi
    pod p <<E
    restartPolicy: Never
    containers:
    - name: c
      image: busybox:1
      command: [mkdir, /made]
      securityContext: {seccompProfile: {type: Localhost, localhostProfile: $ns.json}}
    E
    reason='{.status.containerStatuses[0].state.waiting.reason}'
    within 60 is p "$reason" 'Create.*Error'
    field p "$reason"; echo
    pod installer <<E
    restartPolicy: Never
    volumes: [{name: v, hostPath: {path: "$root/seccomp", type: DirectoryOrCreate}}]
    containers:
    - name: c
      image: busybox:1
      volumeMounts: [{name: v, mountPath: /v}]
      command: [sh, -c, 'echo "\$PROFILE" >/v/$ns.json']
      env:
      - name: PROFILE
        value: '{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO", "errnoRet": 28}]}'
    E
    output p
  expect: |
    CreateContainerError
    mkdir: can't create directory '/made': No space left on device

- name: pod-level-limit-and-stop-signal
  about: A container without a limit has the pod's, and is stopped with the signal that the pod names.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 200
    os: {name: linux}
    resources: {limits: {memory: 64Mi}}
    containers:
    - name: c
      image: busybox:1
      command: [sh, -c, "trap 'echo got USR1' USR1; echo waiting; while true; do sleep 0.2; done"]
      lifecycle: {stopSignal: SIGUSR1}
    E
    up p
    k exec p -- sh -c 'cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes 2>/dev/null; true'
    within 60 logged p waiting
    k delete pod p --wait=false >/dev/null
    within 90 logged p USR1 && echo signalled
  expect: |
    67108864
    signalled
  stock: containerd 1.6 does not take a stop signal from the pod.

- name: debug-container-joins-its-target
  about: An ephemeral container sees the processes of its target and of no other container.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    containers:
    - {name: a, image: "busybox:1", command: [sleep, "301"]}
    - {name: b, image: "busybox:1", command: [sleep, "302"]}
    E
    up p
    k debug p --profile=baseline --image=busybox:1 --target=b --container=d -- ps -o pid,args >/dev/null 2>&1
    within 60 logged p 'ps -o' -c d
    k logs p -c d | awk '/sleep/ { print $1, $2, $3 }'
  expect: 1 sleep 302

- name: user-namespace-with-volumes
  about: In a user namespace the image and volumes have their usual owners, and root administers only its own namespaces.
  run: |
    pod p <<'E'
    restartPolicy: Never
    hostUsers: false
    volumes: [{name: v, emptyDir: {}}]
    containers:
    - name: c
      image: debian:12
      volumeMounts: [{name: v, mountPath: /v, subPath: sub}, {name: v, mountPath: /ro, readOnly: true}]
      securityContext: {procMount: Unmasked, capabilities: {add: [NET_ADMIN, SYS_ADMIN]}, appArmorProfile: {type: Unconfined}}
      command:
      - bash
      - -c
      - |
        touch /v/file && chown 7:8 /v/file
        stat -Lc %u:%g /bin/bash /etc/hosts /ro/sub/file /var/run/secrets/kubernetes.io/serviceaccount/token
        ip link set lo mtu 1400 && hostname other && echo administered
        unshare --pid --fork --mount-proc echo nested
        mount -o remount,bind,rw /ro 2>/dev/null || echo locked
    E
    output p
  expect: 0:0 0:0 7:8 0:0 administered nested locked
  stock: containerd 1.6 has no user namespaces.

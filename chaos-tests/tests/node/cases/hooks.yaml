- name: post-start-holds-the-next-container
  about: The next container starts only when the postStart hook of the one before has ended.
  run: |
    pod p <<'E'
    volumes: [{name: v, emptyDir: {}}]
    containers:
    - name: a
      image: busybox:1
      command: [sleep, "300"]
      env: [{name: WORD, value: hook}]
      volumeMounts: [{name: v, mountPath: /v}]
      lifecycle: {postStart: {exec: {command: [sh, -c, "sleep 2; echo $WORD >>/v/order"]}}}
    - {name: b, image: "busybox:1", command: [sh, -c, "echo b >>/v/order; exec sleep 300"], volumeMounts: [{name: v, mountPath: /v}]}
    E
    up p
    within 60 k exec p -c a -- grep b /v/order
    k exec p -c a -- cat /v/order | paste -sd' '
  expect: hook b

- name: post-start-fails
  about: A container whose postStart hook fails is stopped, after its preStop hook, with an Event.
  run: |
    pod p <<'E'
    restartPolicy: Never
    terminationGracePeriodSeconds: 20
    containers:
    - name: c
      image: busybox:1
      command: [sleep, "300"]
      lifecycle:
        postStart: {exec: {command: ["false"]}}
        preStop: {exec: {command: [sh, -c, "printf preStop >/dev/termination-log"]}}
    E
    within 90 ended p
    field p '{.status.phase} {.status.containerStatuses[0].state.terminated.exitCode} {.status.containerStatuses[0].state.terminated.message} '
    within 120 events p FailedPostStartHook && echo FailedPostStartHook
  expect: Failed 137 preStop FailedPostStartHook

- name: http-and-sleep-hooks
  about: HTTP hooks reach the pod's address with their headers, and a sleep hook delays the signal.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 200
    initContainers:
    - name: server
      image: debian:12
      restartPolicy: Always
      command: [sh, -c, 'echo "$CONF" >/tmp/n; exec nginx -c /tmp/n']
      env:
      - name: CONF
        value: |
          daemon off; events {}
          http { log_format f '$uri $http_x_own'; access_log /dev/stdout f; server { listen 8080; return 500; } }
      startupProbe: {tcpSocket: {port: 8080}, periodSeconds: 1, failureThreshold: 60}
    containers:
    - name: http
      image: busybox:1
      command: [sh, -c, "trap exit TERM; touch /tmp/up; sleep 300 & wait"]
      readinessProbe: {exec: {command: [test, -e, /tmp/up]}, periodSeconds: 1, timeoutSeconds: 20}
      ports: [{name: web, containerPort: 8080}]
      lifecycle:
        postStart: {httpGet: {port: web, path: /started, httpHeaders: [{name: X-Own, value: "1"}]}}
        preStop: {httpGet: {port: 8080, path: stopping}}
    - name: sleep
      image: busybox:1
      command: [sh, -c, "trap exit TERM; touch /tmp/up; sleep 300 & wait"]
      readinessProbe: {exec: {command: [test, -e, /tmp/up]}, periodSeconds: 1, timeoutSeconds: 20}
      lifecycle: {preStop: {sleep: {seconds: 4}}}
    E
    up p
    k logs p -c server --follow >log &
    within 60 grep started log
    begin=$SECONDS
    k delete pod p >/dev/null; took=$((SECONDS - begin)); wait
    cat log; ((took >= 4 && took < 190)) && echo delayed || echo "$took s"
  expect: |
    /started 1
    /stopping -
    delayed

- name: pre-stop-then-signal
  about: On deletion the preStop hook runs, then the stop signal is sent, also if the hook fails; the last status has the exit codes.
  run: |
    pod p <<'E'
    os: {name: linux}
    terminationGracePeriodSeconds: 100
    containers:
    - name: a
      image: busybox:1
      command: [sh, -c, "trap 'printf TERM >>/dev/termination-log; exit 5' TERM; echo up; sleep 300 & wait"]
      lifecycle: {preStop: {exec: {command: [sh, -c, "sleep 1; printf hook, >>/dev/termination-log; exit 1"]}}}
    E
    within 90 logged p up
    delete_and_hold p
    field p '{.status.phase} {.status.containerStatuses[0].state.terminated.exitCode} {.status.containerStatuses[0].state.terminated.message} '
    within 120 events p FailedPreStopHook && echo FailedPreStopHook
  expect: Failed 5 hook,TERM FailedPreStopHook

- name: stop-signal
  about: lifecycle.stopSignal replaces SIGTERM.
  run: |
    pod p <<'E'
    os: {name: linux}
    containers:
    - {name: c, image: "busybox:1", command: [sh, -c, "trap 'exit 15' TERM; trap 'exit 0' USR1; echo up; sleep 300 & wait"], lifecycle: {stopSignal: SIGUSR1}}
    E
    within 90 logged p up
    within 60 ready p
    field p '{.status.containerStatuses[0].stopSignal} '
    delete_and_hold p
    field p '{.status.phase} {.status.containerStatuses[0].state.terminated.exitCode}'
  expect: SIGUSR1 Succeeded 0
  stock: containerd 1.6 ignores the signal that the kubelet asks for.

- name: grace-period-bounds-the-hook
  about: A preStop hook that hangs is cut off at the grace period, and the container still gets its signal.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 2
    containers:
    - name: c
      image: busybox:1
      # It has only two seconds to handle the signal.
      resources: {requests: {cpu: 100m}}
      command: [sh, -c, "trap 'exit 5' TERM; echo up; sleep 300 & wait"]
      lifecycle: {preStop: {exec: {command: [sleep, "300"]}}}
    E
    within 90 logged p up
    delete_and_hold p
    field p '{.status.phase} {.status.containerStatuses[0].state.terminated.exitCode}'
  expect: Failed 5

- name: grace-period-shortened
  about: A second deletion with a shorter grace period takes effect.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 500
    containers: [{name: c, image: "busybox:1", command: [sh, -c, "trap 'echo TERM' TERM; echo up; while :; do sleep 0.5; done"]}]
    E
    within 90 logged p up
    k delete pod p --wait=false >/dev/null
    within 60 logged p TERM
    k delete pod p --grace-period=1 --timeout=60s >/dev/null && echo gone
  expect: gone
  stock: The kubelet of 1.34 waits out the first grace period, although the API has the shorter one.

- name: deleted-before-it-runs
  about: A pod that is deleted while it waits for its image ends as Failed, with a terminated container.
  run: |
    pod p <<'E'
    containers: [{name: c, image: "busybox:absent", imagePullPolicy: Never}]
    E
    within 90 is p '{.status.containerStatuses[0].state.waiting.reason}' ErrImageNeverPull
    delete_and_hold p
    within 30 is p '{.status.containerStatuses[0].state.terminated.reason}' '.+'
    field p '{.status.phase} {.status.containerStatuses[0].state.terminated.reason} {.status.containerStatuses[0].state.terminated.exitCode}'
  expect: Failed ContainerStatusUnknown 137

- name: not-running-during-post-start
  about: While its postStart hook runs, a container is not reported as running or ready.
  run: |
    pod p <<E
    volumes: [{name: v, hostPath: {path: $SCRATCH}}]
    containers:
    - name: c
      image: busybox:1
      command: [sleep, "300"]
      volumeMounts: [{name: v, mountPath: /v}]
      lifecycle: {postStart: {exec: {command: [sh, -c, "sleep 2; touch /v/hook; until test -e /v/go; do sleep 0.3; done"]}}}
    E
    within 90 test -e hook
    within 90 is p '{.status.containerStatuses[0].name}' c
    field p '{.status.phase} {.status.containerStatuses[0].state.waiting.reason} {.status.containerStatuses[0].ready} '
    touch go; up p; state p
  expect: Pending ContainerCreating false Running

- name: forced-deletion
  about: A pod that is removed from the API at once is still stopped, and one of the same name starts afresh.
  run: |
    start() { pod p <<E
    terminationGracePeriodSeconds: 20
    volumes: [{name: v, hostPath: {path: $SCRATCH}}, {name: e, emptyDir: {}}]
    containers:
    - name: c
      image: busybox:1
      # It may have little time to handle the signal.
      resources: {requests: {cpu: 100m}}
      command: [sh, -c, "trap 'touch /v/stopped; exit' TERM; found=\`ls /e\`; touch /e/old; echo $1 \$found; sleep 300 & wait"]
      volumeMounts: [{name: v, mountPath: /v}, {name: e, mountPath: /e}]
    E
    within 90 logged p "$1"; }
    start first
    k delete pod p --force >/dev/null 2>&1
    start second; up p
    within 60 test -e stopped && echo $(k logs p) $(field p '{.status.containerStatuses[0].restartCount}')
  expect: second 0

- name: deleted-during-init
  about: A pod that is deleted during an init container starts nothing further, and ends as Failed.
  run: |
    pod p <<E
    volumes: [{name: v, hostPath: {path: $SCRATCH}}]
    initContainers: [{name: i, image: "busybox:1", command: [sh, -c, "trap 'exit 0' TERM; echo up; sleep 300 & wait"]}]
    containers: [{name: c, image: "busybox:1", command: [touch, /v/ran], volumeMounts: [{name: v, mountPath: /v}]}]
    E
    within 90 logged p up -c i
    delete_and_hold p
    field p '{.status.phase} {.status.initContainerStatuses[0].state.terminated.reason}'; ls
  expect: Failed Completed

- name: containers-stop-together
  about: The preStop hooks of all containers run at the same time, and a container that ends meanwhile is not restarted.
  run: |
    container() { echo "{name: $1, image: 'busybox:1', volumeMounts: [{name: v, mountPath: /v}], command: [sh, -c, \"trap 'exit 0' TERM; echo up; sleep 300 & wait\"], lifecycle: {preStop: {exec: {command: [sh, -c, 'touch /v/$1; until test -e /v/$2; do sleep 0.3; done; sleep $3']}}}}"; }
    pod p <<E
    terminationGracePeriodSeconds: 200
    volumes: [{name: v, emptyDir: {}}]
    containers: [$(container a b 0), $(container b a 3)]
    E
    for c in a b; do within 90 logged p up -c $c; done
    delete_and_hold p
    field p '{.status.phase} {.status.containerStatuses[*].restartCount}'
  expect: Succeeded 0 0

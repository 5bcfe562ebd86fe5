- name: order-and-status
  about: Init containers run one after the other, and the status names those that are still to come.
  run: |
    pod p <<'E'
    restartPolicy: Never
    volumes: [{name: v, emptyDir: {}}]
    initContainers:
    - {name: a, image: "busybox:1", command: [sh, -c, "echo a >>/v/order"], volumeMounts: [{name: v, mountPath: /v}]}
    - {name: b, image: "busybox:1", command: [sh, -c, "until test -e /v/go; do sleep 0.3; done; echo b >>/v/order"], volumeMounts: [{name: v, mountPath: /v}]}
    - {name: c, image: "busybox:1", command: [sh, -c, "echo c >>/v/order"], volumeMounts: [{name: v, mountPath: /v}]}
    containers: [{name: main, image: "busybox:1", command: [cat, /v/order], volumeMounts: [{name: v, mountPath: /v}]}]
    E
    within 90 is p '{.status.initContainerStatuses[1].state.running.startedAt}' '.+'
    field p '{.status.phase} {.status..waiting.reason} ready={.status.initContainerStatuses[*].ready} started={.status.initContainerStatuses[*].started}{"\n"}'
    field p '{range .status.conditions[?(@.status=="False")]}{.type} {.reason} {.message}{"\n"}{end}'
    k get pod p --no-headers | awk '{print $2, $3}'
    k logs p -c main 2>&1
    k exec p -c b -- touch /v/go 2>/dev/null
    output p
  expect: |
    Pending PodInitializing PodInitializing ready=true false false started=false true false
    Initialized ContainersNotInitialized containers with incomplete status: [b c]
    Ready ContainersNotReady containers with unready status: [main]
    ContainersReady ContainersNotReady containers with unready status: [main]
    0/1 Init:1/3
    Error from server (BadRequest): container "main" in pod "p" is waiting to start: PodInitializing
    a b c

- name: failure
  about: A failed init container fails a pod that is never restarted, and backs off in any other.
  run: |
    for policy in Never Always; do pod "${policy,,}" <<E
    restartPolicy: $policy
    initContainers:
    - {name: a, image: "busybox:1", command: ["false"]}
    - {name: b, image: "busybox:1", command: ["true"]}
    containers: [{name: c, image: "busybox:1", command: ["true"]}]
    E
    done
    reasons='{.status.phase} {.status.initContainerStatuses[*].state.*.reason} {.status.containerStatuses[*].state.*.reason}'
    within 90 ended never
    field never "$reasons "; k get pod never --no-headers | awk '{print $3}'
    field never '{range .status.conditions[?(@.status=="False")]}{.type}/{.reason}{"\n"}{end}' | grep -v PodReadyToStart | paste -sd' '
    backs_off() { field always "$reasons" >seen; grep CrashLoop seen; }
    within 90 backs_off; cat seen
  expect: |
    Failed Error PodInitializing PodInitializing Init:Error
    Initialized/ContainersNotInitialized Ready/PodFailed ContainersReady/PodFailed
    Pending CrashLoopBackOff PodInitializing PodInitializing

- name: sidecar-in-a-job
  about: A sidecar starts before the next container, is stopped when the work is done, and its exit code does not fail the pod.
  run: |
    pod p <<'E'
    restartPolicy: Never
    volumes: [{name: v, emptyDir: {}}]
    initContainers:
    - name: sidecar
      image: busybox:1
      restartPolicy: Always
      command: [sh, -c, "trap 'exit 3' TERM; sleep 2; echo sidecar >/v/f; sleep 300 & wait"]
      startupProbe: {exec: {command: [test, -s, /v/f]}, periodSeconds: 1, timeoutSeconds: 20, failureThreshold: 60}
      volumeMounts: [{name: v, mountPath: /v}]
    - {name: i, image: "busybox:1", command: [cp, /v/f, /v/g], volumeMounts: [{name: v, mountPath: /v}]}
    containers: [{name: c, image: "busybox:1", command: [cat, /v/g], volumeMounts: [{name: v, mountPath: /v}]}]
    E
    output p
    field p '{.status.phase} {.status.initContainerStatuses[*].state.terminated.exitCode} {.status.initContainerStatuses[0].restartCount}'
  expect: |
    sidecar
    Succeeded 3 0 0

- name: sidecar-restarts-and-readiness
  about: A sidecar is restarted whatever the pod's policy, and its readiness counts for the pod.
  run: |
    pod p <<'E'
    restartPolicy: Never
    volumes: [{name: v, emptyDir: {}}]
    initContainers:
    - name: sidecar
      image: busybox:1
      restartPolicy: Always
      command: [sh, -c, "until rm /v/exit 2>/dev/null; do sleep 0.3; done"]
      readinessProbe: {exec: {command: [test, -e, /v/ready]}, periodSeconds: 1, timeoutSeconds: 20}
      volumeMounts: [{name: v, mountPath: /v}]
    containers: [{name: c, image: "busybox:1", command: [sleep, "300"], volumeMounts: [{name: v, mountPath: /v}]}]
    E
    within 90 is p '{.status.containerStatuses[0].ready}' true
    field p '{.status.phase} {.status.conditions[?(@.type=="Initialized")].status} {.status.conditions[?(@.type=="Ready")].message}{"\n"}'
    k exec p -c c -- touch /v/exit /v/ready
    within 90 is p '{.status.initContainerStatuses[0].restartCount}' 1
    up p
    field p '{.status.initContainerStatuses[0].lastState.terminated.reason} {.status.containerStatuses[0].restartCount} '
    k get pod p --no-headers | awk '{print $2, $3, $4}'
  expect: |
    Running True containers with unready status: [sidecar]
    Completed 0 2/2 Running 1

- name: sidecars-stop-last
  about: Sidecars get their signal after the main containers have ended, in reverse order; their preStop hooks run at once.
  run: |
    container() { echo "name: $1, image: 'busybox:1', volumeMounts: [{name: v, mountPath: /v}], command: [sh, -c, \"trap '$2 printf $1, >>/v/order; cat /v/order >/dev/termination-log; exit' TERM; echo up; sleep 300 & wait\"]"; }
    pod p <<E
    terminationGracePeriodSeconds: 100
    volumes: [{name: v, emptyDir: {}}]
    initContainers:
    - {$(container first ''), restartPolicy: Always, lifecycle: {preStop: {exec: {command: [sh, -c, "printf hook, >>/v/order"]}}}}
    - {$(container second 'sleep 1;'), restartPolicy: Always}
    containers:
    - {$(container main 'until test -s /v/order; do sleep 0.3; done; sleep 1;')}
    E
    for c in main second first; do within 90 logged p up -c $c; done
    delete_and_hold p
    within 30 is p '{.status.initContainerStatuses[0].state.terminated.message}' '.+'
    field p '{.status.initContainerStatuses[0].state.terminated.message}'
  expect: hook,main,second,first,

- name: sidecar-after-failed-init
  about: When an init container fails for good, the sidecars before it are stopped and the pod fails.
  run: |
    pod p <<'E'
    restartPolicy: Never
    terminationGracePeriodSeconds: 1
    initContainers:
    - {name: sidecar, image: "busybox:1", restartPolicy: Always, command: [sleep, "300"]}
    - {name: i, image: "busybox:1", command: ["false"]}
    containers: [{name: c, image: "busybox:1", command: ["true"]}]
    E
    within 90 ended p
    within 30 is p '{.status.initContainerStatuses[*].state.terminated.exitCode}' '137 1'
    field p '{.status.phase} {.status.initContainerStatuses[*].state.terminated.exitCode}'
  expect: Failed 137 1

- name: sidecar-that-does-not-start
  about: A sidecar that fails its startup probe is restarted even under restartPolicy Never, and nothing after it starts.
  run: |
    pod p <<'E'
    restartPolicy: Never
    terminationGracePeriodSeconds: 1
    initContainers:
    - {name: s, image: "busybox:1", restartPolicy: Always, command: [sleep, "300"], startupProbe: {tcpSocket: {port: 9}, periodSeconds: 1, failureThreshold: 2}}
    containers: [{name: c, image: "busybox:1", command: ["true"]}]
    E
    within 90 is p '{.status.initContainerStatuses[0].restartCount}' '[1-9]'
    field p '{.status.phase} {.status.conditions[?(@.type=="Initialized")].status} {.status.containerStatuses[0].state.*.reason} {.status.initContainerStatuses[0].started}'
  expect: Pending False PodInitializing false

- name: crashing-sidecar
  about: A sidecar that crashes later does not keep the pod from succeeding.
  run: |
    pod p <<'E'
    restartPolicy: OnFailure
    volumes: [{name: v, emptyDir: {}}]
    initContainers:
    - {name: s, image: "busybox:1", restartPolicy: Always, command: [sh, -c, "until test -e /v/tried; do sleep 0.3; done; exit 1"], volumeMounts: [{name: v, mountPath: /v}]}
    containers:
    - {name: c, image: "busybox:1", command: [sh, -c, "touch /v/tried; sleep 4"], volumeMounts: [{name: v, mountPath: /v}]}
    E
    within 90 ended p
    field p '{.status.phase} {.status.containerStatuses[0].restartCount}'
  expect: Succeeded 0

- name: corrected-init-image
  about: An init container's missing image shows in its status, and correcting it lets the pod go on.
  run: |
    pod p <<'E'
    restartPolicy: Never
    initContainers: [{name: i, image: "busybox:absent", imagePullPolicy: Never, command: ["true"]}]
    containers: [{name: c, image: "busybox:1", command: [echo, ran]}]
    E
    within 90 is p '{.status.initContainerStatuses[0].state.waiting.reason}' ErrImageNeverPull
    k get pod p --no-headers | awk '{printf "%s ", $3}'
    k set image pod/p i=busybox:1 >/dev/null
    output p
  expect: Init:ErrImageNeverPull ran

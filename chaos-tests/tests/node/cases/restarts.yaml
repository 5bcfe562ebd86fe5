- name: liveness-on-failure
  about: Under restartPolicy OnFailure, a container that is stopped for its liveness probe is started again, also if it exits with 0.
  run: |
    k create -f - >/dev/null <<'E'
    apiVersion: batch/v1
    kind: Job
    metadata: {name: j}
    spec:
      template:
        spec:
          restartPolicy: OnFailure
          volumes: [{name: v, emptyDir: {}}]
          containers:
          - name: c
            image: busybox:1
            command: [sh, -c, "test -e /v/tried && { echo work done; exit 0; }; touch /v/tried; trap 'exit 0' TERM; touch /tmp/hung; sleep 300 & wait"]
            volumeMounts: [{name: v, mountPath: /v}]
            livenessProbe: {exec: {command: [test, "!", -e, /tmp/hung]}, periodSeconds: 1, timeoutSeconds: 20, failureThreshold: 1}
    E
    k wait --for=condition=Complete job/j --timeout=90s >/dev/null 2>&1
    echo "succeeded=$(k get job j -o 'jsonpath={.status.succeeded}') after: $(k logs job/j 2>&1)"
  expect: "succeeded=1 after: work done"

- name: restart-rules
  about: A container's restartPolicyRules start it again on the exit codes that they name.
  run: |
    pod p <<'E'
    restartPolicy: Never
    volumes: [{name: v, emptyDir: {}}]
    containers:
    - name: c
      image: busybox:1
      command: [sh, -c, "test -e /v/tried && exit 0; touch /v/tried; exit 42"]
      volumeMounts: [{name: v, mountPath: /v}]
      restartPolicy: Never
      restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [42]}}]
    E
    within 60 ended p
    field p '{.status.phase} restarts={.status.containerStatuses[0].restartCount}'
  expect: Succeeded restarts=1

- name: set-image-of-pod
  about: A container is started anew when its image is changed in the pod.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    containers: [{name: c, image: "busybox:1", command: [sleep, "300"]}]
    E
    up p
    k set image pod/p c=debian:12 >/dev/null
    within 60 k exec p -- test -e /etc/debian_version
    within 60 is p '{.status.containerStatuses[0].restartCount}' 1
    field p '{.status.containerStatuses[0].image} restarts={.status.containerStatuses[0].restartCount}' | sed 's,.*/,,'
  expect: debian:12 restarts=1

- name: ready-while-replaced
  about: A pod without probes is Ready in every status while its container is replaced.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    containers: [{name: c, image: "busybox:1", command: [sleep, "300"]}]
    E
    up p
    since=$(field p '{.metadata.resourceVersion}')
    k set image pod/p c=debian:12 >/dev/null
    within 60 is p '{.status.containerStatuses[0].restartCount}' 1
    api "/api/v1/namespaces/$ns/pods?watch=1&resourceVersion=$since&timeoutSeconds=3" | grep -o '"ready":[a-z]*' | sort -u
  expect: '"ready":true'
  # The node reports a replacement that takes over five seconds, as it may beside many other starts.
  alone: true

- name: crash-loop
  about: A crashing container is restarted at once, then backs off; its last state and previous log stay readable.
  run: |
    pod p <<'E'
    volumes: [{name: v, emptyDir: {}}]
    containers:
    - {name: c, image: "busybox:1", command: [sh, -c, "echo >>/v/runs; ls /tmp; touch /tmp/old; echo crash | tee /dev/termination-log; exit 7"], volumeMounts: [{name: v, mountPath: /v}]}
    E
    c='.status.containerStatuses[0]'
    seen() { field p "{.status.phase} {$c.state.waiting.reason} {$c.lastState.terminated.reason} {$c.lastState.terminated.exitCode} ready={$c.ready} started={$c.started} {$c.state.waiting.message} {$c.lastState.terminated.message}" >seen; grep CrashLoop seen; }
    within 90 seen
    sed -E 's/[0-9]+s restarting/Ns restarting/; s/p_case[^ ]*/POD/' seen
    within 30 logged p crash --previous && echo "previous log"
    logged p old || echo "fresh root"
    within 120 events p BackOff; events p BackOff | sed -E 's/p_case[^ ]*/POD/' | uniq
  expect: |
    Running CrashLoopBackOff Error 7 ready=false started=false back-off Ns restarting failed container=c pod=POD crash
    previous log
    fresh root
    Back-off restarting failed container c in pod POD

- name: back-off-doubles
  about: The waits between restarts are none, 10 and 20 seconds.
  run: |
    pod p <<'E'
    volumes: [{name: v, emptyDir: {}}]
    containers:
    - {name: c, image: "busybox:1", command: [sh, -c, "date +%s >>/v/runs; test `wc -l </v/runs` = 4 && exec sleep 300; exit 1"], volumeMounts: [{name: v, mountPath: /v}]}
    E
    within 200 is p '{.status.containerStatuses[0].restartCount} {.status.containerStatuses[0].ready}' '3 true'
    k exec p -- cat /v/runs | awk 'NR > 2 { print ($1 - last >= 10 * (NR - 2) - 1 ? "waited" : "only " $1 - last) } { last = $1 }'
  expect: |
    waited
    waited
  slow: true

- name: policies
  about: The pod's restart policy and the exit codes decide on restarts and on the phase.
  run: |
    twice='test -e /v/tried && exit 0; touch /v/tried; exit 1'
    start() { pod "$1" <<E
    restartPolicy: $2
    volumes: [{name: v, emptyDir: {}}]
    containers:
    - {name: a, image: "busybox:1", command: ["true"]}
    - {name: b, image: "busybox:1", command: [sh, -c, "$twice"], volumeMounts: [{name: v, mountPath: /v}]}
    E
    }
    start never Never; start on-failure OnFailure; start always Always
    for p in never on-failure; do within 90 ended $p; field $p '{.status.phase} {.status.containerStatuses[*].restartCount} {.status.containerStatuses[*].state.terminated.reason}{"\n"}'; done
    within 90 is always '{.status.containerStatuses[0].restartCount}' '[1-9]'
    field always '{.status.phase} {.status.containerStatuses[0].lastState.terminated.reason}'
  expect: |
    Failed 0 0 Completed Error
    Succeeded 0 1 Completed Completed
    Running Completed

- name: container-policies
  about: A container's own restart policy and rules override the pod's.
  run: |
    pod p <<'E'
    restartPolicy: Always
    containers:
    - {name: a, image: "busybox:1", command: ["false"], restartPolicy: Never}
    - {name: b, image: "busybox:1", command: [sh, -c, "exit 3"], restartPolicy: Never, restartPolicyRules: [{action: Restart, exitCodes: {operator: NotIn, values: [3]}}]}
    - {name: c, image: "busybox:1", command: ["true"], restartPolicy: OnFailure}
    E
    pod q <<'E'
    restartPolicy: Never
    volumes: [{name: v, emptyDir: {}}]
    initContainers:
    - {name: i, image: "busybox:1", restartPolicy: OnFailure, command: [sh, -c, "test -e /v/tried && exit 0; touch /v/tried; exit 1"], volumeMounts: [{name: v, mountPath: /v}]}
    containers: [{name: c, image: "busybox:1", command: ["true"]}]
    E
    within 90 ended p; field p '{.status.phase} {.status.containerStatuses[*].restartCount}{"\n"}'
    within 90 ended q; field q '{.status.phase} {.status.initContainerStatuses[*].restartCount}'
  expect: |
    Failed 0 0 0
    Succeeded 1

- name: start-errors
  about: A missing program is a terminated container with StartError and exit code 128; a missing working directory is created.
  run: |
    pod p <<'E'
    restartPolicy: Never
    containers:
    - {name: a, image: "busybox:1", command: [no-such-program]}
    - {name: b, image: "busybox:1", command: [/etc/passwd]}
    - {name: c, image: "busybox:1", command: [pwd], workingDir: /new/dir}
    E
    within 90 ended p
    field p '{.status.phase} {.status.containerStatuses[*].state.terminated.reason} {.status.containerStatuses[*].state.terminated.exitCode}{"\n"}'
    field p '{.status.containerStatuses[0].state.terminated.message}' | grep -o no-such-program | uniq
    k logs p -c c
  expect: |
    Failed StartError StartError Completed 128 128 0
    no-such-program
    /new/dir

- name: active-deadline
  about: A pod is stopped and fails at its activeDeadlineSeconds, also when that is set later.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    containers: [{name: c, image: "busybox:1", command: [sleep, "300"]}]
    E
    up p
    k patch pod p -p '{"spec":{"activeDeadlineSeconds":3}}' >/dev/null
    within 90 is p '{.status.phase} {.status.containerStatuses[0].state.terminated.exitCode}' 'Failed .+'
    field p '{.status.phase} {.status.reason} {.status.message} {.status.containerStatuses[0].state.terminated.exitCode}'
  expect: Failed DeadlineExceeded Pod was active on the node longer than the specified deadline 137

- name: state-across-agent-restart
  about: After a restart of the agent, containers, restart counts, addresses and logs are as before, and ended pods stay ended.
  run: |
    pod p <<'E'
    volumes: [{name: v, emptyDir: {}}]
    initContainers:
    - {name: i, image: "busybox:1", command: [sh, -c, "echo init >>/v/runs"], volumeMounts: [{name: v, mountPath: /v}]}
    - {name: s, image: "busybox:1", restartPolicy: Always, command: [sleep, "300"]}
    containers:
    - name: c
      image: busybox:1
      command: [sh, -c, "test -e /v/tried || { touch /v/tried; echo first; exit 9; }; echo second; exec sleep 300"]
      volumeMounts: [{name: v, mountPath: /v}]
    E
    pod done <<'E'
    restartPolicy: Never
    containers: [{name: c, image: "busybox:1", command: [echo, once]}]
    E
    within 90 is p '{.status.containerStatuses[0].restartCount} {.status.containerStatuses[0].ready}' '1 true'
    within 90 ended done
    facts() {
      field p '{.status.podIP} {.status.startTime} {"\n"}'
      for list in initContainerStatuses containerStatuses; do
        field p "{range .status.${list}[*]}{.containerID} {.restartCount} {.state} {.lastState}{end}"; echo
      done
      field done '{.status.phase} {.status.containerStatuses[0].state}{"\n"}'
    }
    facts >before
    restart_agent
    # The new agent has written a status once it has seen this generation.
    k patch pod p -p '{"spec":{"activeDeadlineSeconds":5000}}' >/dev/null
    within 90 is p '{.status.observedGeneration}' 2 || echo "no new status"
    up p
    facts | diff before -
    within 60 k logs p -c c
    echo $(k logs p -c c --previous) $(k logs p -c c) $(k logs done) $(k exec p -c c -- cat /v/runs)
  expect: first second once init
  alone: true

- name: restart-reads-variables-anew
  about: A restarted container gets the present values of its ConfigMap and labels, and keeps the pod's address and /dev/shm.
  run: |
    k create configmap m --from-literal=A=old >/dev/null
    pod p old <<'E'
    containers:
    - name: c
      image: busybox:1
      command: [sh, -c, "echo $A $B $IP `ls /dev/shm`; touch /dev/shm/kept; until test -e /tmp/end; do sleep 0.3; done"]
      envFrom: [{configMapRef: {name: m}}]
      env: [{name: B, valueFrom: {fieldRef: {fieldPath: "metadata.labels['app']"}}}, {name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]
    E
    up p; address=$(field p '{.status.podIP}')
    k patch configmap m -p '{"data":{"A":"new"}}' >/dev/null; k label --overwrite pod p app=new >/dev/null
    k patch pod p -p '{"spec":{"activeDeadlineSeconds":5000}}' >/dev/null; within 60 is p '{.status.observedGeneration}' 2
    k exec p -- touch /tmp/end 2>/dev/null
    within 90 is p '{.status.containerStatuses[0].restartCount}' 1
    within 60 logged p .
    echo $(k logs p --previous) $(k logs p) | sed "s/$address/IP/g"
  expect: old old IP new new IP kept

- name: set-image-under-never
  about: A changed image restarts a running container whatever the restart policy; a finished init container is not run again.
  run: |
    pod p <<'E'
    restartPolicy: Never
    terminationGracePeriodSeconds: 1
    initContainers: [{name: i, image: "busybox:1", command: ["true"]}]
    containers:
    - {name: a, image: "busybox:1", command: [sleep, "300"]}
    - {name: b, image: "busybox:1", command: [sleep, "300"]}
    E
    up p
    k set image pod/p i=debian:12 a=debian:12 >/dev/null
    seen='{.status.phase} {.status.initContainerStatuses[0].restartCount} {.status.containerStatuses[*].restartCount} {.status.containerStatuses[0].lastState.terminated.exitCode}'
    within 60 is p "$seen" 'Running 0 1 0 137'
    field p "$seen"
  expect: Running 0 1 0 137

- name: out-of-memory
  about: A container that exceeds its memory limit ends as OOMKilled, and its neighbour keeps running.
  run: |
    pod p <<'E'
    restartPolicy: Never
    containers:
    - {name: a, image: "busybox:1", command: [sh, -c, "sleep 2; exec dd if=/dev/zero of=/dev/null bs=200M count=5"], resources: {limits: {memory: 24Mi}}}
    - {name: b, image: "busybox:1", command: [sleep, "300"]}
    E
    within 90 is p '{.status.containerStatuses[0].state.terminated.reason} {.status.containerStatuses[1].ready}' '.+ true'
    field p '{.status.phase} {.status.containerStatuses[0].state.terminated.reason} {.status.containerStatuses[0].state.terminated.exitCode} {.status.containerStatuses[1].ready}'
  expect: Running OOMKilled 137 true

- name: deadline-before-the-start
  about: activeDeadlineSeconds also ends a pod that is in its init containers or waits for an image.
  run: |
    pod init <<'E'
    activeDeadlineSeconds: 3
    terminationGracePeriodSeconds: 1
    initContainers: [{name: i, image: "busybox:1", command: [sleep, "300"]}]
    containers: [{name: c, image: "busybox:1"}]
    E
    pod image <<'E'
    activeDeadlineSeconds: 3
    containers: [{name: c, image: "busybox:absent", imagePullPolicy: Never}]
    E
    for p in init image; do within 90 ended $p; field $p '{.status.phase} {.status.reason}{"\n"}'; done
  expect: |
    Failed DeadlineExceeded
    Failed DeadlineExceeded

- name: work-in-progress-across-agent-restart
  about: A new agent finishes a deletion, continues the init containers, and repeats no postStart hook.
  run: |
    pod deleted <<'E'
    terminationGracePeriodSeconds: 200
    containers: [{name: c, image: "busybox:1", command: [sh, -c, "trap 'echo TERM' TERM; echo up; until test -e /tmp/end; do sleep 0.3; done"]}]
    E
    pod init <<'E'
    restartPolicy: Never
    volumes: [{name: v, emptyDir: {}}]
    initContainers:
    - {name: a, image: "busybox:1", command: [sh, -c, "echo a >>/v/runs"], volumeMounts: [{name: v, mountPath: /v}]}
    - {name: b, image: "busybox:1", command: [sh, -c, "echo b >>/v/runs; echo up; until test -e /tmp/end; do sleep 0.3; done"], volumeMounts: [{name: v, mountPath: /v}]}
    containers: [{name: c, image: "busybox:1", command: [cat, /v/runs], volumeMounts: [{name: v, mountPath: /v}]}]
    E
    pod hook <<'E'
    containers: [{name: c, image: "busybox:1", command: [sleep, "300"], lifecycle: {postStart: {exec: {command: [sh, -c, "echo hook >>/tmp/runs"]}}}}]
    E
    up hook; within 90 logged deleted up; within 90 logged init up -c b
    k delete pod deleted --wait=false >/dev/null; within 60 logged deleted TERM
    restart_agent
    within 60 k exec hook -- true
    within 60 k exec deleted -- true && echo "still in its grace period"
    within 60 k exec init -c b -- true
    k exec deleted -- touch /tmp/end; k exec init -c b -- touch /tmp/end
    k wait --for=delete pod/deleted --timeout=60s >/dev/null && echo gone
    echo $(output init) $(k exec hook -- cat /tmp/runs)
  expect: |
    still in its grace period
    gone
    a b hook
  alone: true

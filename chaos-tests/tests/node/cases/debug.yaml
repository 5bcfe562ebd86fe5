- name: ephemeral-container
  about: An ephemeral container sees its target's processes, runs once, and changes neither phase nor readiness.
  run: |
    pod p <<'E'
    containers: [{name: c, image: "busybox:1", command: [sleep, "321"]}]
    E
    up p
    k debug p --quiet --profile=general --image=busybox:1 -c targeted --target=c -- sh -c 'ps -o args | grep "^sleep"; hostname; exit 4' >/dev/null
    k debug p --quiet --profile=general --image=busybox:1 -c apart --env=A=b -- sh -c 'echo pid=$$$$ $A; exec sleep 300' >/dev/null
    e='.status.ephemeralContainerStatuses'
    within 90 is p "{${e}[?(@.name==\"targeted\")].state.terminated.exitCode}" 4
    within 90 logged p pid -c apart
    within 60 is p "{${e}[?(@.name==\"apart\")].state.running.startedAt}" '.+'
    echo $(k logs p -c targeted) $(k logs p -c apart) $(k exec p -c apart -- echo exec)
    field p "{.status.phase} {.status.conditions[?(@.type==\"Ready\")].status} {${e}[*].name} {${e}[*].restartCount} {${e}[*].ready}"
  expect: |
    sleep 321 p pid=1 b exec
    Running True apart targeted 0 0 false false

- name: detach-at-end-of-input
  about: Without stdinOnce, the end of a client's input ends its session, and the container reads on.
  run: |
    pod p <<'E'
    containers: [{name: c, image: "busybox:1", command: [cat], stdin: true}]
    E
    up p
    for word in one two; do
      echo $word | timeout 30 kubectl -n "$ns" attach -i p >/dev/null 2>&1 || echo "attach failed with $?"
    done
    within 60 logged p two
    echo $(k logs p)
  expect: one two

- name: attached-session
  about: kubectl debug -i attaches to the new container and gives it the standard input.
  run: |
    pod p <<'E'
    containers: [{name: c, image: "busybox:1", command: [sleep, "300"]}]
    E
    up p
    echo 'echo from-$((1 + 1)); exit' | timeout 90 kubectl -n "$ns" debug p -i --quiet --profile=general --image=busybox:1 -c d -- sh >/dev/null
    within 60 logged p from -c d; k logs p -c d
  expect: from-2

- name: ends-with-the-pod
  about: A running ephemeral container does not keep a finished pod running, and one with a missing image says so.
  run: |
    pod p <<'E'
    restartPolicy: Never
    terminationGracePeriodSeconds: 1
    containers: [{name: c, image: "busybox:1", command: [sh, -c, "until test -e /tmp/end; do sleep 0.3; done"]}]
    E
    up p
    k debug p --quiet --profile=general --image=busybox:absent --image-pull-policy=Never -c a >/dev/null
    k debug p --quiet --profile=general --image=busybox:1 -c b -- sleep 300 >/dev/null
    e='.status.ephemeralContainerStatuses'
    within 90 is p "{${e}[0].state.waiting.reason} {${e}[1].state.running.startedAt}" 'ErrImageNeverPull .+'
    field p "{${e}[0].state.waiting.reason} "
    k exec p -c c -- touch /tmp/end 2>/dev/null
    within 90 ended p
    within 30 is p "{${e}[1].state.terminated.exitCode}" '.+'
    field p "{.status.phase} {${e}[1].state.terminated.exitCode}"
  expect: ErrImageNeverPull Succeeded 137

- name: volumes-and-variables
  about: An ephemeral container can mount a volume that no container had, read a Secret, and debug a pod that is stuck in init.
  run: |
    k create secret generic s --from-literal=A=secret >/dev/null
    k create configmap m --from-literal=f=file >/dev/null
    pod p <<'E'
    securityContext: {runAsUser: 1000}
    volumes: [{name: m, configMap: {name: m}}]
    initContainers: [{name: i, image: "busybox:1", command: [sleep, "300"]}]
    containers: [{name: c, image: "busybox:1"}]
    E
    within 90 is p '{.status.initContainerStatuses[0].state.running.startedAt}' '.+'
    k patch pod p --subresource=ephemeralcontainers >/dev/null -p '{"spec": {"ephemeralContainers": [{"name": "d", "image": "busybox:1",
      "command": ["sh", "-c", "echo $A `cat /m/f` `id -u`"], "envFrom": [{"secretRef": {"name": "s"}}], "volumeMounts": [{"name": "m", "mountPath": "/m"}]}]}}'
    within 90 is p '{.status.ephemeralContainerStatuses[0].state.terminated.reason}' '.+'
    k logs p -c d
  expect: secret file 1000

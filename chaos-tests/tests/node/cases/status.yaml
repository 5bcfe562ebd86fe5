- name: init-status-waiting
  about: An init container whose turn has not come waits with the reason PodInitializing.
  run: |
    k create configmap m >/dev/null
    pod p <<'E'
    volumes: [{name: v, configMap: {name: not-yet}}]
    initContainers: [{name: i, image: "busybox:1", command: ["true"], volumeMounts: [{name: v, mountPath: /v}]}]
    containers: [{name: c, image: "busybox:1", command: ["true"]}]
    E
    within 60 is p '{.status.initContainerStatuses[0].name}' i
    echo "$(field p '{.status.initContainerStatuses[0].state.waiting.reason}') $(k get pod p --no-headers | awk '{print $3}')"
  expect: PodInitializing Init:0/1

- name: stale-condition-reason
  about: A pod's condition that has become true no longer has the reason and message of when it was false.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    initContainers: [{name: i, image: "busybox:1", command: [sleep, "2"]}]
    containers: [{name: c, image: "busybox:1", command: [sleep, "300"]}]
    E
    up p
    echo "$(for c in Initialized Ready; do field p "{range .status.conditions[?(@.type==\"$c\")]}{.type}={.status}({.reason}{.message}){end}"; echo; done | paste -sd' ')"
  expect: Initialized=True() Ready=True()

- name: running-pod
  about: The status of a running pod has its conditions, addresses, class, generation, mounts and resources.
  run: |
    pod p <<'E'
    automountServiceAccountToken: false
    volumes: [{name: v, emptyDir: {}}]
    containers:
    - {name: z, image: "busybox:1", command: [sleep, "300"], resources: {requests: {cpu: 10m, memory: 8Mi}, limits: {memory: 32Mi}}, volumeMounts: [{name: v, mountPath: /v, readOnly: true}]}
    - {name: a, image: "busybox:1", command: [sleep, "300"]}
    E
    up p
    field p '{range .status.conditions[*]}{.type}={.status}@{.observedGeneration}{"\n"}{end}' | LC_ALL=C sort | paste -sd' '
    field p '{.status.qosClass} generation={.status.observedGeneration} {.status.containerStatuses[*].name} {.status.containerStatuses[*].started}{"\n"}'
    field p '{.status.podIP} {.status.podIPs[*].ip} {.status.hostIP} {.status.hostIPs[*].ip}' | awk '{ print (NF == 4 && $1 == $2 && $3 == $4 && $1 != $3 ? "addresses" : $0) }'
    field p '{range .status.containerStatuses[?(@.name=="z")]}{.image}{"\n"}{.volumeMounts}{"\n"}{.allocatedResources}{"\n"}{.resources}{end}'
  expect: |
    ContainersReady=True@1 Initialized=True@1 PodReadyToStartContainers=True@1 PodScheduled=True@1 Ready=True@1
    Burstable generation=1 a z true true
    addresses
    docker.io/library/busybox:1
    [{"mountPath":"/v","name":"v","readOnly":true,"recursiveReadOnly":"Disabled"}]
    {"cpu":"10m","memory":"8Mi"}
    {"limits":{"memory":"32Mi"},"requests":{"cpu":"10m","memory":"8Mi"}}

- name: ended-pods
  about: The conditions of an ended pod say how it ended; it keeps its address in the status and has the usual Events.
  run: |
    for command in true false; do pod $command <<E
    restartPolicy: Never
    containers: [{name: c, image: "busybox:1", command: ["$command"]}]
    E
    done
    for p in true false; do
      within 90 ended $p
      within 60 is $p '{.status.conditions[?(@.type=="PodReadyToStartContainers")].status}' False
      field $p '{range .status.conditions[?(@.type!="PodScheduled")]}{.type}={.status}({.reason}) {end}ready={.status.containerStatuses[0].ready} started={.status.containerStatuses[0].started}{"\n"}'
    done
    is true '{.status.podIP}' '.+' && echo "has an address"
    for reason in Scheduled Pulled Created Started; do within 60 events true $reason; done
    k get events --field-selector involvedObject.name=true,type=Normal -o 'jsonpath={range .items[*]}{.reason}:{.involvedObject.fieldPath}{"\n"}{end}' | sort | paste -sd' '
  expect: |
    PodReadyToStartContainers=False() Initialized=True(PodCompleted) Ready=False(PodCompleted) ContainersReady=False(PodCompleted) ready=false started=false
    PodReadyToStartContainers=False() Initialized=True() Ready=False(PodFailed) ContainersReady=False(PodFailed) ready=false started=false
    has an address
    Created:spec.containers{c} Pulled:spec.containers{c} Scheduled: Started:spec.containers{c}

- name: waiting-for-a-volume
  about: A pod whose ConfigMap is missing has no sandbox yet, and starts when the ConfigMap is there.
  run: |
    pod p <<'E'
    volumes: [{name: v, configMap: {name: late}}]
    containers: [{name: c, image: "busybox:1", command: [sleep, "300"], volumeMounts: [{name: v, mountPath: /v}]}]
    E
    within 90 events p FailedMount; events p FailedMount | grep 'not found' | uniq
    within 60 is p '{.status.containerStatuses[0].name}' c
    field p '{.status.phase} {.status.containerStatuses[0].state.waiting.reason} sandbox={.status.conditions[?(@.type=="PodReadyToStartContainers")].status}{"\n"}'
    k create configmap late >/dev/null
    up p; state p
  expect: |
    MountVolume.SetUp failed for volume "v" : configmap "late" not found
    Pending ContainerCreating sandbox=False
    Running

- name: termination-messages
  about: The message comes from the file, at any path and for any user, or from the log's end after a failure if the policy says so.
  run: |
    pod p <<'E'
    restartPolicy: Never
    containers:
    - {name: a, image: "busybox:1", command: [sh, -c, "printf own >/own/message"], terminationMessagePath: /own/message, securityContext: {runAsUser: 1000, readOnlyRootFilesystem: true}}
    - {name: b, image: "busybox:1", command: [sh, -c, "printf log; exit 1"], terminationMessagePolicy: FallbackToLogsOnError}
    - {name: c, image: "busybox:1", command: [sh, -c, "printf log"], terminationMessagePolicy: FallbackToLogsOnError}
    - {name: d, image: "busybox:1", command: [sh, -c, "printf log; printf file >/dev/termination-log; exit 1"], terminationMessagePolicy: FallbackToLogsOnError}
    - {name: e, image: "busybox:1", command: [sh, -c, "printf log; exit 1"]}
    E
    within 90 ended p
    field p '{range .status.containerStatuses[*]}{.name}=[{.state.terminated.message}] {end}'
  expect: a=[own] b=[log] c=[] d=[file] e=[]

- name: termination-message-limits
  about: A message is the file's last 4096 bytes, or the log's last 80 lines or 2048 bytes.
  run: |
    pod p <<'E'
    restartPolicy: Never
    containers:
    - {name: a, image: "busybox:1", command: [sh, -c, "seq 5000 >/dev/termination-log"]}
    - {name: b, image: "busybox:1", command: [sh, -c, "seq 5000; exit 1"], terminationMessagePolicy: FallbackToLogsOnError}
    - {name: c, image: "busybox:1", command: [sh, -c, "printf '%099d\\n' `seq 5000`; exit 1"], terminationMessagePolicy: FallbackToLogsOnError}
    E
    within 90 ended p
    for i in 0 1 2; do field p "{.status.containerStatuses[$i].state.terminated.message}" >m; echo "$(wc -c <m) $(tail -c 5 m)"; done
  expect: |
    4096 5000
    400 5000
    2048 5000

- name: run-as-non-root
  about: runAsNonRoot keeps a container that would run as root from being created, and holds up no other container.
  run: |
    pod p <<'E'
    securityContext: {runAsNonRoot: true}
    containers:
    - {name: a, image: "busybox:1", command: [sleep, "300"]}
    - {name: b, image: "busybox:1", command: [sleep, "300"], securityContext: {runAsUser: 0}}
    - {name: c, image: "busybox:1", command: [sleep, "300"], securityContext: {runAsUser: 1}}
    E
    within 90 is p '{.status.containerStatuses[*].state.waiting.reason} {.status.containerStatuses[2].ready}' '(CreateContainerConfigError ){2}true'
    field p '{.status.phase} {.status.containerStatuses[*].ready}{"\n"}{range .status.containerStatuses[*]}{.state.waiting.message}{"\n"}{end}' | sed 's/ (pod.*//'
  expect: |
    Pending false false true
    container has runAsNonRoot and image will run as root
    container's runAsUser breaks non-root policy

- name: container-user
  about: A container's status names the user and the groups that it started with.
  run: |
    pod p <<'E'
    restartPolicy: Never
    securityContext: {supplementalGroups: [2000], supplementalGroupsPolicy: Strict}
    initContainers: [{name: i, image: "busybox:1", command: ["true"]}]
    containers: [{name: c, image: "busybox:1", command: ["true"], securityContext: {runAsUser: 1000, runAsGroup: 1500}}]
    E
    within 90 ended p
    field p '{.status.initContainerStatuses[0].user.linux}{"\n"}{.status.containerStatuses[0].user.linux}'
  expect: |
    {"gid":0,"supplementalGroups":[0,2000],"uid":0}
    {"gid":1500,"supplementalGroups":[1500,2000],"uid":1000}
  stock: containerd reports the user only from version 2

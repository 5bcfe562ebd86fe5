- name: full-volume
  about: A volume of the default class holds its size and then gives ENOSPC. Its neighbour is not affected, and any user may write.
  stock: it has no default class
  run: |
    claim full 16Mi; claim neighbour 16Mi
    pod p <<'E'
    restartPolicy: Never
    securityContext: {runAsUser: 1000}
    volumes: [{name: a, persistentVolumeClaim: {claimName: full}}, {name: b, persistentVolumeClaim: {claimName: neighbour}}]
    containers:
    - name: c
      image: busybox:1
      volumeMounts: [{name: a, mountPath: /a}, {name: b, mountPath: /b}]
      command:
      - sh
      - -c
      - |
        ls /a; dd if=/dev/zero of=/a/fits bs=1M count=16 2>/dev/null && echo fits
        dd if=/dev/zero of=/a/more bs=1M count=16 2>&1 | grep -o 'No space left'
        dd if=/dev/zero of=/b/fits bs=1M count=16 conv=fsync 2>/dev/null && echo neighbour
    E
    output p
  expect: fits No space left neighbour

- name: delete
  about: Deleting a claim leaves no volume, loop device or mount, and no data outside the trash, for a file system, a block device and a directory.
  stock: it has no default class
  run: |
    claim files 8Mi; claim raw 8Mi 'volumeMode: Block'; claim plain 1Ti 'storageClassName: local-path'
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    volumes:
    - {name: a, persistentVolumeClaim: {claimName: files}}
    - {name: b, persistentVolumeClaim: {claimName: raw}}
    - {name: c, persistentVolumeClaim: {claimName: plain}}
    containers:
    - name: c
      image: busybox:1
      command: [sleep, "300"]
      volumeMounts: [{name: a, mountPath: /a}, {name: c, mountPath: /c}]
      volumeDevices: [{name: b, devicePath: /dev/raw}]
    E
    up p
    k exec p -- sh -c 'touch /a/f /c/f && echo raw >/dev/raw && head -n 1 /dev/raw && blockdev --getsize64 /dev/raw'
    k get pvc -o 'jsonpath={range .items[*]}{.spec.volumeName}{"\n"}{end}' >names
    traces() { { ls "$KONTIKI_DIR"/hosts/*/agent/state/local-volumes/*.used; cat /sys/block/loop*/loop/backing_file /proc/self/mountinfo; } 2>/dev/null | grep -Ff names; }
    traces | grep -c 'local-volumes/.*\.\(ext4\|block\)$'
    k delete pod/p pvc/files pvc/raw pvc/plain --wait=false >/dev/null
    gone() { [ -z "$(xargs kubectl get pv --ignore-not-found -o name <names)" ]; }
    within 90 gone && echo gone
    # The kernel detaches a loop device only when its last user has closed it.
    is_clean() { ! traces; }
    once 60 is_clean
  expect: |
    raw
    8388608
    2
    gone

- name: retain-and-expand
  about: A retained volume keeps its data for a new claim, which grows it.
  stock: it has no default class
  run: |
    user() {
    pod "$1" <<E
    restartPolicy: Never
    volumes: [{name: v, persistentVolumeClaim: {claimName: $2}}]
    containers: [{name: c, image: "busybox:1", command: [sh, -c, "$3"], volumeMounts: [{name: v, mountPath: /v}]}]
    E
    }
    claim first 8Mi; user writer first 'echo kept >/v/f && echo written'; output writer
    volume=$(k get pvc first -o 'jsonpath={.spec.volumeName}')
    of() { [ "$(k get "$1" -o "jsonpath=$2")" = "$3" ]; }
    kubectl patch pv "$volume" -p '{"spec": {"persistentVolumeReclaimPolicy": "Retain"}}' >/dev/null
    k delete pod/writer pvc/first >/dev/null
    within 60 of "pv/$volume" '{.status.phase}' Released || echo not released
    kubectl patch pv "$volume" -p '{"spec": {"claimRef": {"name": "second", "uid": null, "resourceVersion": null}}}' >/dev/null
    claim second 8Mi "volumeName: $volume"
    within 60 of pvc/second '{.status.phase}' Bound || echo not bound
    k patch pvc second -p '{"spec": {"resources": {"requests": {"storage": "40Mi"}}}}' >/dev/null
    within 60 of pvc/second '{.status.conditions[?(@.type=="FileSystemResizePending")].status}' True || echo no resize is pending
    user reader second 'cat /v/f; dd if=/dev/zero of=/v/large bs=1M count=39 2>/dev/null && echo grown; sleep 300'
    within 90 logged reader grown; k logs reader
    within 60 of pvc/second '{.status.capacity.storage}' 40Mi && echo reported
    kubectl patch pv "$volume" -p '{"spec": {"persistentVolumeReclaimPolicy": "Delete"}}' >/dev/null
  expect: |
    written
    kept
    grown
    reported

- name: static-directory
  about: A local PersistentVolume is a directory of the node. Until that exists, an Event says so.
  stock: the Event's text is Kontiki's
  run: |
    trap 'kubectl delete pv "$ns" --wait=false >/dev/null' EXIT
    kubectl create -f - >/dev/null <<E
    apiVersion: v1
    kind: PersistentVolume
    metadata: {name: $ns}
    spec:
      capacity: {storage: 1Gi}
      accessModes: [ReadWriteOnce]
      mountOptions: [noexec]
      local: {path: $SCRATCH/$ns}
      nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [$(first_node)]}]}]}}
    E
    claim data 1Gi "storageClassName: '', volumeName: $ns"
    pod p <<'E'
    restartPolicy: Never
    volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]
    containers: [{name: c, image: "busybox:1", command: [sh, -c, "echo written >/v/f; grep ' /v ' /proc/mounts | grep -o noexec"], volumeMounts: [{name: v, mountPath: /v}]}]
    E
    told() { events p FailedMount | grep -o 'create or mount it'; }
    within 60 told && mkdir "$SCRATCH/$ns"
    output p; cat "$SCRATCH/$ns/f"
  expect: |
    noexec
    written

- name: git-repo
  about: A gitRepo volume is cloned from git daemon, and belongs to the pod's fsGroup.
  stock: the kubelet has disabled gitRepo
  run: |
    git init -q -b main "$ns/site" && echo hello >"$ns/site/index" && git -C "$ns/site" add . &&
      git -C "$ns/site" -c user.name=a -c user.email=a@example.test commit -qm first
    agent=$(grep -o '"pid": *[0-9]*' "$KONTIKI_DIR/hosts/$(first_node)/agent.pid" | tr -dc 0-9)
    nsenter --net="/proc/$agent/ns/net" timeout 120 git daemon --listen=127.0.0.1 --export-all --base-path="$PWD/$ns" >/dev/null 2>&1 &
    trap "kill $!" EXIT
    pod p <<'E'
    restartPolicy: Never
    securityContext: {runAsUser: 1000, fsGroup: 2000}
    volumes: [{name: v, gitRepo: {repository: "git://127.0.0.1/site"}}]
    containers: [{name: c, image: "busybox:1", command: [sh, -c, "echo more >>/v/site/index && cat /v/site/index"], volumeMounts: [{name: v, mountPath: /v}]}]
    E
    output p
  expect: hello more

- name: events-name-the-fix
  about: A claim that is too large or shared, a missing NFS client or server, and a discontinued type each get an Event with the fix.
  stock: the Events are Kontiki's
  run: |
    claim large 1Pi
    k create -f - >/dev/null <<<'{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "shared"}, "spec": {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Mi"}}}}'
    for volume in 'nfs: {server: 127.0.0.1, path: /none}' 'flocker: {datasetName: a}'; do
    pod "${volume%%:*}" <<E
    volumes: [{name: v, $volume}]
    containers: [{name: c, image: "busybox:1", volumeMounts: [{name: v, mountPath: /v}]}]
    E
    done
    says() { events "$1" "$2" | grep -qE "$3"; }
    within 60 says large ProvisioningFailed 'no node has room for 1Pi.*local-path' && echo large
    within 60 says shared ProvisioningFailed 'use the access mode ReadWriteOnce' && echo shared
    within 90 says nfs FailedMount 'install the package nfs-common|check that the server runs' && echo nfs
    within 60 says flocker FailedCreatePodSandBox 'use a PersistentVolumeClaim' && echo flocker
  expect: |
    large
    shared
    nfs
    flocker

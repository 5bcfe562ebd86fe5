- name: volume-modes
  about: Volumes, their files and the token have the kubelet's modes and owners, with and without fsGroup.
  run: |
    k create configmap m --from-literal=f=x >/dev/null
    k create secret generic s --from-literal=f=x >/dev/null
    modes() {
      pod "$1" <<E
    restartPolicy: Never
    securityContext: {$2}
    volumes:
    - {name: disk, emptyDir: {}}
    - {name: memory, emptyDir: {medium: Memory}}
    - {name: m, configMap: {name: m, items: [{key: f, path: ./dir/f, mode: 0400}]}}
    - {name: s, secret: {secretName: s}}
    - {name: t, projected: {sources: [{serviceAccountToken: {path: token}}]}}
    - {name: host, hostPath: {path: $SCRATCH/$1/new, type: DirectoryOrCreate}}
    - {name: unused, configMap: {name: absent}}
    containers:
    - name: c
      image: busybox:1
      command: [stat, -L, -c, "%n=%a:%u:%g", /disk, /memory, /m, /m/dir, /m/dir/f, /s, /s/f, /t/token, /host]
      volumeMounts:
      - {name: disk, mountPath: /disk}
      - {name: memory, mountPath: /memory}
      - {name: m, mountPath: /m}
      - {name: s, mountPath: /s}
      - {name: t, mountPath: /t}
      - {name: host, mountPath: /host}
    E
    }
    modes plain ""
    modes group "runAsUser: 1000, fsGroup: 2000"
    output plain
    output group
  expect: |
    /disk=777:0:0 /memory=1777:0:0 /m=777:0:0 /m/dir=755:0:0 /m/dir/f=400:0:0 /s=1777:0:0 /s/f=644:0:0 /t/token=644:0:0 /host=755:0:0
    /disk=2777:0:2000 /memory=3777:0:2000 /m=2777:0:2000 /m/dir=2755:0:2000 /m/dir/f=440:0:2000 /s=3777:0:2000 /s/f=644:0:2000 /t/token=640:1000:2000 /host=755:0:0

- name: nested-mounts-outlive-updates
  about: A volume that is mounted inside a ConfigMap stays there when the ConfigMap changes.
  run: |
    k create configmap m --from-literal=conf=one >/dev/null
    k create secret generic s --from-literal=key=inner >/dev/null
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    volumes: [{name: m, configMap: {name: m}}, {name: s, secret: {secretName: s}}]
    containers:
    - name: c
      image: busybox:1
      command: [sleep, "300"]
      volumeMounts: [{name: m, mountPath: /app}, {name: s, mountPath: /app/tls/keys}]
    E
    up p
    k patch configmap m -p '{"data":{"conf":"two"}}' >/dev/null
    updated() { k annotate --overwrite pod p "at=$SECONDS" && k exec p -- grep two /app/conf; }
    within 90 updated
    k exec p -- grep -h . /app/conf /app/tls/keys/key | paste -sd' '
  expect: two inner

- name: subpath-through-link
  about: A subPath may follow a link inside its volume, but not one that leads out.
  run: |
    pod p <<'E'
    restartPolicy: Never
    volumes: [{name: v, emptyDir: {}}]
    initContainers:
    - name: i
      image: busybox:1
      command: [sh, -c, "mkdir /v/real && touch /v/real/found && ln -s real /v/in && ln -s .. /v/out"]
      volumeMounts: [{name: v, mountPath: /v}]
    containers:
    - {name: inside, image: "busybox:1", command: [ls, /part], volumeMounts: [{name: v, mountPath: /part, subPath: in}]}
    - {name: outside, image: "busybox:1", command: [ls, /part], volumeMounts: [{name: v, mountPath: /part, subPath: out}]}
    E
    reasons='{.status.containerStatuses[*].state.*.reason}'
    within 60 is p "$reasons" 'Completed CreateContainerConfigError'
    echo "$(field p "$reasons") $(k logs p -c inside)"
  expect: Completed CreateContainerConfigError found

- name: log-options
  about: kubectl logs selects lines and bytes, reads init containers, and says why a container has no log.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    initContainers: [{name: i, image: "busybox:1", command: [seq, "3"]}, {name: j, image: "busybox:1", command: [sleep, "300"]}]
    containers: [{name: c, image: "busybox:1"}]
    E
    within 60 is p '{.status.initContainerStatuses[1].state.running.startedAt}' '.+'
    for option in --tail=2 --limit-bytes=3 --since=1h --since-time=2100-01-01T00:00:00Z --follow; do
      echo "[$(k logs p -c i "$option" | paste -sd' ')]"
    done
    k logs p -c i --timestamps | grep -cE '^[0-9-]{10}T[0-9:]{8}\.[0-9]{9}Z [123]$'
    k logs p -c i --previous 2>&1
    k logs p -c c 2>&1 || true
  expect: |
    [2 3]
    [1 2]
    [1 2 3]
    []
    [1 2 3]
    3
    Error from server (BadRequest): previous terminated container "i" in pod "p" not found
    Error from server (BadRequest): container "c" in pod "p" is waiting to start: PodInitializing

- name: follow-across-rotation
  about: kubectl logs -f goes on in the new file after a rotation.
  run: |
    pod p <<'E'
    restartPolicy: Never
    containers:
    - name: c
      image: busybox:1
      command: [sh, -c, "w() { until [ -e $1 ]; do sleep 1; done; }; echo begin; w /a; yes $(printf %0999d 0) | head -n 11000; w /b; echo end; w /c"]
    E
    up p
    k logs -f p >followed &
    within 30 grep -q begin followed
    k exec p -- touch /a
    rotated() { ! k logs p --limit-bytes=5 | grep -q begin; }
    within 60 rotated
    k exec p -- touch /b
    within 30 grep -q end followed
    k exec p -- touch /c
    wait
    echo "$(wc -l <followed) $(tail -n 1 followed)"
  expect: 11002 end
  slow: true

- name: stats-summary
  about: The kubelet API reports the memory of a running container.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    containers: [{name: measured, image: "busybox:1", command: [sleep, "300"]}]
    E
    up p
    measured() {
      k get --raw "/api/v1/nodes/$(first_node)/proxy/stats/summary" | tr -d ' \n' >summary
      grep -q '"name":"measured"' summary && grep -q "\"namespace\":\"$ns\"" summary && grep -qE '"workingSetBytes":[1-9]' summary
    }
    within 60 measured && echo reported
  expect: reported

- name: kubelet-pod-directory
  about: A backup agent finds a directory for each pod in /var/lib/kubelet/pods, with its volumes, and can write to an emptyDir. Those on disk need no propagation.
  run: |
    k create secret generic s --from-literal=key=secret >/dev/null
    k create configmap m --from-literal=key=map >/dev/null
    pod agent <<'E'
    terminationGracePeriodSeconds: 1
    automountServiceAccountToken: false
    containers:
    - name: c
      image: busybox:1
      command: [sleep, "300"]
      volumeMounts: [{name: v, mountPath: /pods, mountPropagation: HostToContainer}, {name: v, mountPath: /plain/pods}]
    volumes: [{name: v, hostPath: {path: /var/lib/kubelet/pods}}]
    E
    up agent
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    containers:
    - name: c
      image: busybox:1
      command: [sleep, "300"]
      volumeMounts: [{name: e, mountPath: /e}, {name: s, mountPath: /s}, {name: m, mountPath: /m}]
    volumes: [{name: e, emptyDir: {}}, {name: s, secret: {secretName: s}}, {name: m, configMap: {name: m}}]
    E
    up p
    k exec agent -- test -d "/pods/$(field agent '{.metadata.uid}')" && echo 'without volumes'
    dir=/pods/$(field p '{.metadata.uid}')
    k exec agent -- sh -c "cd $dir/volumes; cat kubernetes.io~secret/s/key kubernetes.io~configmap/m/key; echo; ls kubernetes.io~projected/*/token | wc -l; echo restored >kubernetes.io~empty-dir/e/file"
    k exec p -- cat /e/file
    k exec agent -- sh -c "cd /plain$dir/volumes; cat kubernetes.io~configmap/m/key kubernetes.io~empty-dir/e/file"
    k delete pod p >/dev/null
    within 120 k exec agent -- test ! -e "$dir" && echo gone
  expect: |
    without volumes
    secretmap
    1
    restored
    maprestored
    gone

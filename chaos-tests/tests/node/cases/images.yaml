- name: volume-instruction
  about: An image's VOLUME is writable under a read-only root and has the image's files and owners, unless a mount has the same path.
  run: |
    registry <<'E'
    mkdir -p a/data a/same a/outer/inner; echo seed >a/data/f; touch a/same/hidden a/outer/inner/shown; chown -R 1000:2000 a/data; chmod 750 a/data
    tar -C a -cf 1.tar data same outer; config='"Volumes":{"/data":{},"/absent":{},"/same/":{},"/outer/inner":{}},'
    E
    pod p <<E
    restartPolicy: Never
    volumes: [{name: a, emptyDir: {}}, {name: b, emptyDir: {}}]
    containers:
    - name: c
      image: "$image:1"
      securityContext: {runAsUser: 1000, readOnlyRootFilesystem: true}
      volumeMounts: [{name: a, mountPath: /same}, {name: b, mountPath: /outer}]
      command: [/bin/sh, -c, "echo more >>/data/f; cat /data/f; stat -c '%u:%g %a' /data /absent; ls /same; ls /outer/inner"]
    E
    output p
  expect: seed more 1000:2000 750 0:0 755 shown

- name: layer-kinds
  about: Whiteouts, opaque directories, hard links, setuid bits, large owners, times, devices and sparse files come out of layers.
  run: |
    registry <<'E'
    mkdir -p a/d a/e b/d b/e; touch a/d/gone a/d/kept a/e/old b/d/.wh.gone b/e/.wh..wh..opq b/e/new; tar -C a -cf 1.tar d e
    echo x >b/su; chown 3000000:7 b/su; chmod 6755 b/su; ln b/su b/su2; mkfifo b/pipe; mknod b/null c 1 3; ln -s su b/link; chown -h 5 b/link
    truncate -s 1M b/holes; echo end >>b/holes; touch -d @1000000000 b/su b/d; chmod 700 b; tar -C b --format=posix -Scf 2.tar .
    E
    pod p <<E
    restartPolicy: Never
    containers:
    - name: c
      image: "$image:1"
      command: [/bin/sh, -c, "ls -A /d; ls -A /e; stat -c '%u:%g %a %h %Y' /su2; stat -c %Y /d; stat -c %u /link; stat -c %F /pipe; stat -c %t:%T /null; stat -c %s /holes; tail -c 4 /holes; stat -c %a /"]
    E
    output p
  expect: kept new 3000000:7 6755 2 1000000000 1000000000 5 fifo 1:3 1048580 end 755

- name: image-volume
  about: A volume of type image is read-only, takes a subPath and the pod's pull secrets, and reports a missing image or path.
  run: |
    registry private <<'E'
    mkdir -p a/m b/m; echo one >a/m/f; touch a/m/gone b/m/.wh.gone; echo two >b/m/g; tar -C a -cf 1.tar m; tar -C b -cf 2.tar m
    E
    k create secret docker-registry s --docker-server="127.0.0.1:$port" --docker-username=tester --docker-password=made-up >/dev/null
    start() { pod "$1" <<E
    restartPolicy: Never
    imagePullSecrets: [$2]
    volumes: [{name: v, image: {reference: "$image:1"}}]
    containers:
    - name: c
      image: busybox:1
      securityContext: {runAsUser: 0}
      volumeMounts: [{name: v, mountPath: /all}, {name: v, mountPath: /part, subPath: $3}]
      command: [sh, -c, "cat /all/m/f; ls /part; touch /all/m/f 2>/dev/null || echo read-only"]
    E
    }
    reason() { within 60 is "$1" '{.status.containerStatuses[0].state.waiting.reason}' "$2" && echo "$1 waits"; }
    start p '{name: s}' m; output p
    start no-secret '' m; start no-path '{name: s}' absent
    reason no-secret 'ErrImagePull|ImagePullBackOff'; reason no-path CreateContainerError
  expect: |-
    one f g read-only
    no-secret waits
    no-path waits
  stock: containerd 1.6 has no image volumes

- name: image-events
  about: A missing pull secret, an absent image with policy Never and an invalid name each get the kubelet's Event.
  run: |
    pod p <<'E'
    imagePullSecrets: [{name: a}, {name: b}]
    containers: [{name: never, image: "absent:1", imagePullPolicy: Never}, {name: invalid, image: "UPPER"}]
    E
    for reason in FailedToRetrieveImagePullSecret ErrImageNeverPull InspectFailed; do within 60 events p $reason || echo "no $reason"; done
    events p FailedToRetrieveImagePullSecret | head -1
    events p ErrImageNeverPull | head -1
  expect: |-
    Unable to retrieve some image pull secrets (a, b); attempting to pull the image may not succeed.
    Container image "absent:1" is not present with pull policy of Never

- name: import-loop
  about: What `kontiki image import` gets from a file or a pipe is listed and runs at once, also again under the tag latest.
  run: |
    build() {
      mkdir -p root; echo "$1" >root/version; tar -C root -cf layer.tar version
      echo "{\"os\":\"linux\",\"rootfs\":{\"diff_ids\":[\"sha256:$(sha256sum <layer.tar | cut -c1-64)\"]}}" >config.json
      echo "[{\"Config\":\"config.json\",\"RepoTags\":[\"$ns:latest\"],\"Layers\":[\"layer.tar\"]}]" >manifest.json
      tar -cz layer.tar config.json manifest.json
    }
    run() { pod "$1" <<E
    restartPolicy: Never
    volumes: [{name: v, image: {reference: $ns}}]
    containers: [{name: c, image: "busybox:1", volumeMounts: [{name: v, mountPath: /v}], command: [cat, /v/version]}]
    E
    output "$1"; }
    build one >app.tgz; "$KONTIKI" image import app.tgz | cut -d' ' -f1; run first
    build two | "$KONTIKI" image import >/dev/null
    "$KONTIKI" image list | awk -v name="docker.io/library/$ns:latest" '$1 == name { print $4 }'; run second
    echo text | "$KONTIKI" image import - 2>/dev/null || echo refused
  expect: |-
    imported
    one
    archive
    two
    refused
  stock: the command is Kontiki's own

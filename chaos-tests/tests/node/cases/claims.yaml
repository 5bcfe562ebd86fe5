- name: recycle
  about: A volume with the policy Recycle is emptied when its claim is deleted, and then serves the next claim.
  stock: its recycler has another image
  run: |
    mkdir -p "$SCRATCH/$ns/directory" && touch "$SCRATCH/$ns/directory/.hidden"
    trap 'kubectl delete pv "$ns" --wait=false >/dev/null' EXIT
    kubectl create -f - >/dev/null 2>&1 <<E
    apiVersion: v1
    kind: PersistentVolume
    metadata: {name: $ns}
    spec:
      storageClassName: $ns
      capacity: {storage: 1Gi}
      accessModes: [ReadWriteOnce]
      persistentVolumeReclaimPolicy: Recycle
      hostPath: {path: $SCRATCH/$ns}
    E
    bound() { [ "$(k get pvc "$1" -o 'jsonpath={.status.phase}')" = Bound ]; }
    files() { echo "$1: $(find "$SCRATCH/$ns" -mindepth 1 | wc -l)"; }
    claim first 1Gi "storageClassName: $ns"
    within 60 bound first && files first
    claim second 1Gi "storageClassName: $ns"
    k delete pvc first --wait=false >/dev/null
    within 120 bound second && files second
    kubectl patch pv "$ns" -p '{"spec": {"persistentVolumeReclaimPolicy": "Retain"}}' >/dev/null
  expect: |
    first: 2
    second: 0

- name: ephemeral-beyond-quota
  about: A generic ephemeral volume that exceeds the quota says so, and its pod runs once the quota allows it.
  stock: it has no default class
  run: |
    k create quota storage --hard=requests.storage=1Mi >/dev/null
    counted() { [ -n "$(k get quota storage -o 'jsonpath={.status.used}')" ]; }
    within 60 counted
    pod p <<'E'
    restartPolicy: Never
    volumes: [{name: v, ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], storageClassName: local-path, resources: {requests: {storage: 2Mi}}}}}}]
    containers: [{name: c, image: "busybox:1", command: [sh, -c, "echo written >/v/f && cat /v/f"], volumeMounts: [{name: v, mountPath: /v}]}]
    E
    told() { events p FailedBinding | grep -q 'exceeded quota'; }
    within 60 told && echo exceeded quota
    k delete quota storage >/dev/null
    output p
  expect: |
    exceeded quota
    written

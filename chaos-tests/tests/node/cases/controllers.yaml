- name: replication-controller
  about: A ReplicationController creates its pods, replaces a deleted one, and is scaled.
  run: |
    k apply -f - >/dev/null <<'E'
    apiVersion: v1
    kind: ReplicationController
    metadata: {name: web}
    spec:
      template:
        metadata: {labels: {app: web}}
        spec: {terminationGracePeriodSeconds: 0, containers: [{name: c, image: "busybox:1", command: [sleep, "600"]}]}
    E
    has() { [[ $(k get rc web -o jsonpath='{.status.replicas}/{.status.readyReplicas}') == "$1" ]]; }
    within 90 has 1/1 && echo created
    first=$(k get pods -o name)
    k delete "$first" >/dev/null
    replaced() { [[ $(look pods -o name) == pod/web-* ]]; }
    within 60 replaced && echo replaced
    k scale rc web --replicas=0 >/dev/null
    within 60 has 0/ && echo scaled
  expect: |
    created
    replaced
    scaled

- name: mirrored-endpoints
  about: Hand-written Endpoints are mirrored into an EndpointSlice, which goes with them.
  run: |
    k apply -f - >/dev/null 2>&1 <<'E'
    {apiVersion: v1, kind: Service, metadata: {name: db}, spec: {ports: [{port: 5432}]}}
    ---
    {apiVersion: v1, kind: Endpoints, metadata: {name: db}, subsets: [{addresses: [{ip: 192.0.2.7}], ports: [{port: 6432}]}]}
    E
    slice() {
      k get endpointslices -o jsonpath='{.items[*].endpoints[*].addresses[*]} {.items[*].ports[*].port} {.items[*].metadata.ownerReferences[*].kind}' | grep 192
    }
    within 60 slice && slice
    k delete endpoints db >/dev/null 2>&1
    gone() { [[ -z $(look endpointslices -o name) ]]; }
    within 60 gone && echo gone
  expect: |
    192.0.2.7 6432 Endpoints
    gone

- name: cycle-of-owners
  about: Foreground deletion removes objects that own each other.
  run: |
    own() {
      uid=$(k get configmap "$2" -o jsonpath='{.metadata.uid}')
      k patch configmap "$1" -p "metadata: {ownerReferences: [{apiVersion: v1, kind: ConfigMap, name: $2, uid: $uid, blockOwnerDeletion: true}]}"
    }
    for name in one two three; do k create configmap $name; done >/dev/null
    { own one three; own two one; own three two; k delete configmap one --cascade=foreground --wait=false; } >/dev/null
    gone() { [[ -z $(k get configmap one two three --ignore-not-found -o name) ]]; }
    within 60 gone && echo gone
  expect: gone

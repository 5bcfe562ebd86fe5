- name: host-path-volume
  about: A claim of a hostPath PersistentVolume takes subPath, is read-only where the pod says so, and ignores fsGroup.
  run: |
    trap 'kubectl delete pv $ns --wait=false >/dev/null' EXIT
    kubectl create -f - >/dev/null <<E
    apiVersion: v1
    kind: PersistentVolume
    metadata: {name: $ns}
    spec: {capacity: {storage: 1Mi}, accessModes: [ReadWriteOnce], storageClassName: $ns, hostPath: {path: $SCRATCH/data}}
    E
    claim data 1Mi "storageClassName: $ns"
    pod writer <<'E'
    restartPolicy: Never
    securityContext: {fsGroup: 2000}
    volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]
    containers: [{name: c, image: "busybox:1", volumeMounts: [{name: v, mountPath: /v, subPath: part}], command: [sh, -c, "echo kept >/v/f; stat -c %g /v/f"]}]
    E
    output writer
    pod reader <<'E'
    restartPolicy: Never
    volumes: [{name: v, persistentVolumeClaim: {claimName: data, readOnly: true}}]
    containers: [{name: c, image: "busybox:1", volumeMounts: [{name: v, mountPath: /v}], command: [sh, -c, "cat /v/part/f; touch /v/g 2>&1 | grep -o Read-only"]}]
    E
    output reader
  expect: |
    0
    kept Read-only

- name: ephemeral-and-block
  about: A user other than root can use a generic ephemeral volume and a block device. A read-only device cannot be written.
  stock: it has no default class
  run: |
    claim raw 8Mi 'volumeMode: Block'
    pod p <<'E'
    restartPolicy: Never
    securityContext: {runAsUser: 1000, fsGroup: 2000}
    volumes:
    - {name: raw, persistentVolumeClaim: {claimName: raw}}
    - {name: same, persistentVolumeClaim: {claimName: raw, readOnly: true}}
    - name: scratch
      ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Mi}}}}}
    initContainers:
    - {name: i, image: "busybox:1", volumeDevices: [{name: raw, devicePath: /disks/a}], command: [sh, -c, "echo row >/disks/a && sync"]}
    containers:
    - name: c
      image: busybox:1
      securityContext: {runAsUser: 0}
      volumeDevices: [{name: same, devicePath: /dev/b}]
      volumeMounts: [{name: scratch, mountPath: /s}]
      command: [sh, -c, "head -n 1 /dev/b; (echo x >/dev/b) 2>&1 | grep -o 'not permitted'; touch /s/f; stat -c %g /s/f"]
    E
    output p
  expect: row not permitted 2000

- name: kubelet-directory
  about: What a privileged pod mounts below /var/lib/kubelet with Bidirectional propagation reaches the node, as CSI drivers need.
  run: |
    pod driver <<E
    terminationGracePeriodSeconds: 1
    volumes: [{name: v, hostPath: {path: /var/lib/kubelet/plugins/$ns, type: DirectoryOrCreate}}]
    containers:
    - {name: c, image: "busybox:1", command: [sleep, "300"], securityContext: {privileged: true}, volumeMounts: [{name: v, mountPath: /v, mountPropagation: Bidirectional}]}
    E
    up driver
    k exec driver -- sh -c 'mkdir /v/m && mount -t tmpfs tmpfs /v/m && echo mounted >/v/m/f'
    pod user <<E
    restartPolicy: Never
    volumes: [{name: v, hostPath: {path: /var/lib/kubelet/plugins/$ns/m}}]
    containers: [{name: c, image: "busybox:1", command: [cat, /v/f], volumeMounts: [{name: v, mountPath: /v}]}]
    E
    output user
    k exec driver -- umount /v/m
  expect: mounted

- name: trust-bundles
  about: A clusterTrustBundle source selects by name or by signer and labels, and drops duplicates. An optional one may be missing.
  stock: its version has the feature turned off
  run: |
    trap 'kubectl delete clustertrustbundles -l case=$ns >/dev/null' EXIT
    for name in a b; do
      openssl req -x509 -newkey ed25519 -nodes -keyout /dev/null -subj /CN=$name -addext basicConstraints=critical,CA:TRUE -out $name.pem 2>/dev/null
    done
    bundle() {
      printf -- '---\napiVersion: certificates.k8s.io/v1\nkind: ClusterTrustBundle\nmetadata: {name: "example.com:%s:%s", labels: {case: %s, live: "%s"}}\n' $ns $1 $ns $2
      printf 'spec:\n  signerName: example.com/%s\n  trustBundle: |\n' $ns; sed 's/^/    /' $3
    }
    { bundle one yes a.pem; bundle two yes a.pem; bundle old no b.pem; } | kubectl create -f - >/dev/null
    pod p <<E
    restartPolicy: Never
    volumes:
    - name: v
      projected:
        sources:
        - clusterTrustBundle: {path: named, name: "example.com:$ns:old"}
        - clusterTrustBundle: {path: live, signerName: example.com/$ns, labelSelector: {matchLabels: {live: "yes"}}}
        - clusterTrustBundle: {path: all, signerName: example.com/$ns, labelSelector: {}}
        - clusterTrustBundle: {path: none, name: $ns-missing, optional: true}
    containers:
    - {name: c, image: "busybox:1", volumeMounts: [{name: v, mountPath: /v}], command: [sh, -c, "cd /v; grep -c BEGIN named live all none; md5sum <live"]}
    E
    output p | sed "s/$(md5sum <a.pem)/same/"
  expect: named:1 live:1 all:2 none:0 same

- name: pod-certificate
  about: A pod waits for its certificate's signer, and then gets the key and the chain that was issued for it.
  stock: its version has the feature turned off
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    volumes:
    - name: v
      projected:
        sources:
        - podCertificate: {signerName: example.com/pods, keyType: ECDSAP256, credentialBundlePath: both, userAnnotations: {example.com/role: db}}
    containers: [{name: c, image: "busybox:1", volumeMounts: [{name: v, mountPath: /v}], command: [sleep, "300"]}]
    E
    within 60 events p FailedMount && events p FailedMount | grep -o 'a controller for the signer example.com/pods' | uniq
    request=$(k get podcertificaterequests -o name)
    k get $request -o 'jsonpath={.spec.podName} {.spec.unverifiedUserAnnotations.*}{"\n"}'
    k get $request -o 'jsonpath={.spec.stubPKCS10Request}' | base64 -d >request.der
    openssl req -x509 -newkey ed25519 -nodes -keyout ca.key -subj /CN=ca -out ca.pem 2>/dev/null
    openssl x509 -req -inform DER -in request.der -CA ca.pem -CAkey ca.key -subj /CN=p -days 1 -out chain.pem 2>/dev/null
    at() { date -u -d "$(openssl x509 -in chain.pem -noout -$1 | cut -d= -f2) $2" +%FT%TZ; }
    k patch $request --subresource=status --type=merge -p "{\"status\": {\"certificateChain\": \"$(awk '{printf "%s\\n", $0}' chain.pem)\",
      \"notBefore\": \"$(at startdate '')\", \"beginRefreshAt\": \"$(at startdate '+12 hours')\", \"notAfter\": \"$(at enddate '')\",
      \"conditions\": [{\"type\": \"Issued\", \"status\": \"True\", \"reason\": \"Signed\", \"message\": \"\", \"lastTransitionTime\": \"$(at startdate '')\"}]}}" >/dev/null
    up p
    k exec p -- cat /v/both >both.pem
    [ "$(openssl pkey -in both.pem -pubout)" = "$(openssl x509 -in both.pem -noout -pubkey)" ] && openssl verify -CAfile ca.pem both.pem
  expect: |
    a controller for the signer example.com/pods
    p db
    both.pem: OK

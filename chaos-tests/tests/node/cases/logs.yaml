- name: log-last-line
  about: kubectl logs gives output that does not end in a line feed as it was written.
  run: |
    pod p <<'E'
    restartPolicy: Never
    containers: [{name: c, image: "busybox:1", command: [printf, abc]}]
    E
    within 60 ended p
    echo "$(k logs p | wc -c) bytes"
  expect: 3 bytes

- name: log-rotation
  about: A container's log is rotated at 10 MiB, so it cannot fill the node's disk.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    containers: [{name: c, image: "busybox:1", command: [sh, -c, "yes $(printf %0999d 0) | head -n 25000; touch /tmp/done; sleep 300"]}]
    E
    up p
    within 60 k exec p -- test -e /tmp/done
    small() { k logs p >log && (($(wc -c <log) <= 10485760)); }
    within 60 small && echo 'at most 10 MiB' || wc -c <log
  expect: at most 10 MiB

- name: logs-left-on-the-node
  about: The logs of a finished pod go with the pod, and those of old runs with their containers.
  run: |
    pod done <<'E'
    restartPolicy: Never
    containers: [{name: c, image: "busybox:1", command: [echo, once]}]
    E
    pod crash <<'E'
    containers: [{name: c, image: "busybox:1", command: [sh, -c, "echo run; exit 1"]}]
    E
    within 60 ended done
    echo "finished pod: $(log_files done | wc -l)"
    k delete pod done >/dev/null
    within 150 is crash '{.status.containerStatuses[0].restartCount}' '[3-9]'
    at_most() { (($(log_files "$1" | wc -l) <= $2)); }
    within 120 at_most done 0 && echo "deleted pod: 0"
    within 90 at_most crash 2 && echo "crashing pod: at most 2"
  expect: |
    finished pod: 1
    deleted pod: 0
    crashing pod: at most 2
  slow: true

- name: log-options
  about: Both streams, a line longer than any buffer, --tail, --limit-bytes, --timestamps and --since-time; following ends with the container.
  run: |
    pod p <<E
    restartPolicy: Never
    volumes: [{name: v, hostPath: {path: $SCRATCH}}]
    containers:
    - name: c
      image: busybox:1
      volumeMounts: [{name: v, mountPath: /v}]
      command:
      - sh
      - -c
      - |
        # Lines get their order and time when the node reads them.
        after() { until grep -qs \$1 /v/followed; do sleep 0.3; done; }
        echo error >&2; after error; printf '%040000d\n' 0; echo; echo three; after three; sleep 1; echo four
    E
    within 90 logged p error
    timeout 120 kubectl -n "$ns" logs p --follow | tee followed | awk '{ printf "%d ", length } END { print "end" }'
    echo $(k logs p --tail=2) "[$(k logs p --tail=0)]" $(k logs p --limit-bytes=3)
    k logs p --timestamps | grep -Ec '^[0-9-]{10}T[0-9:]{8}\.[0-9]{9}Z '
    k logs p --since-time="$(k logs p --timestamps --tail=1 | cut -c1-19)Z"
    k logs p --previous 2>&1
  expect: |
    5 40000 0 5 4 end
    three four [] err
    5
    four
    Error from server (BadRequest): previous terminated container "c" in pod "p" not found

- name: log-shipper
  about: A pod that mounts only /var/log finds each container's log in containers and in pods, until its pod is deleted.
  run: |
    pod shipper <<'E'
    terminationGracePeriodSeconds: 1
    containers: [{name: c, image: "busybox:1", command: [sleep, "300"], volumeMounts: [{name: v, mountPath: /var/log, readOnly: true}]}]
    volumes: [{name: v, hostPath: {path: /var/log}}]
    E
    pod p <<'E'
    restartPolicy: Never
    containers: [{name: c, image: "busybox:1", command: [echo, shipped]}]
    E
    up shipper
    within 60 ended p
    id=$(field p '{.status.containerStatuses[0].containerID}')
    link=/var/log/containers/p_${ns}_c-${id##*/}.log
    k exec shipper -- cat "$link" "/var/log/pods/${ns}_p_$(field p '{.metadata.uid}')/c/0.log" | cut -d' ' -f2-
    k delete pod p >/dev/null
    within 120 k exec shipper -- test ! -L "$link" && echo gone
  expect: |
    stdout F shipped
    stdout F shipped
    gone

- name: probe-host-name
  about: A probe's host may be a name, such as localhost for a pod on the host's network.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    hostNetwork: true
    containers:
    - name: c
      image: busybox:1
      command: [sh, -c, "echo ok >/tmp/index.html; httpd -f -p 127.0.0.1:18472 -h /tmp"]
      readinessProbe: {httpGet: {host: localhost, port: 18472}, periodSeconds: 1, timeoutSeconds: 20}
    E
    within 90 ready p && echo ready || k get events --field-selector reason=Unhealthy -o 'jsonpath={.items[0].message}'
  expect: ready

- name: probe-redirect
  about: An HTTP probe follows a redirect on the same host, and fails when that leads to an error.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    containers:
    - name: c
      image: debian:12
      command: [sh, -c, "echo 'daemon off; events {} http { access_log /dev/stdout; server { listen 8080; location = /health { return 302 /v2/health; } location / { return 503; } } }' >/tmp/n; exec nginx -c /tmp/n"]
      readinessProbe: {httpGet: {port: 8080, path: /health}, periodSeconds: 1, timeoutSeconds: 20}
    E
    followed() { events p Unhealthy | grep 'statuscode: 503'; }
    within 60 followed && echo "503 seen"
    ready p && echo ready || echo not ready
  expect: |
    503 seen
    not ready

- name: probe-variables
  about: "$(NAME) in an exec probe stands for the container's literal variable."
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    containers:
    - name: c
      image: busybox:1
      command: [sleep, "300"]
      env: [{name: FILE, value: /etc/passwd}]
      readinessProbe: {exec: {command: [cat, $(FILE)]}, periodSeconds: 1, timeoutSeconds: 20}
    E
    within 60 ready p
    ready p && echo ready || k get events --field-selector reason=Unhealthy -o 'jsonpath={.items[0].message}'
  expect: ready

- name: startup-probe-after-agent-restart
  about: A container that has passed its startup probe is not probed for its start again when the agent restarts.
  run: |
    pod p <<'E'
    containers:
    - name: c
      image: busybox:1
      command: [sleep, "300"]
      startupProbe: {exec: {command: [mkdir, /tmp/only-once]}, periodSeconds: 1, timeoutSeconds: 20, failureThreshold: 5}
      livenessProbe: {exec: {command: [sh, -c, "echo >>/tmp/probes"]}, periodSeconds: 1, timeoutSeconds: 20}
    E
    up p
    restart_agent
    # Liveness probes run only in a container that counts as started.
    within 60 k exec p -- rm -f /tmp/probes
    within 60 k exec p -- sh -c 'test "$(wc -l </tmp/probes)" -ge 7' || echo "no liveness probes"
    field p 'restarts={.status.containerStatuses[0].restartCount}'
  expect: restarts=0
  alone: true
  stock: The kubelet of 1.34 forgets the result (kubernetes/kubernetes#133579).

- name: http-request
  about: An HTTP probe sends the kubelet's headers, the pod's own ones in their place, and the path with its query, to a named port.
  run: |
    pod p <<'E'
    containers:
    - name: c
      image: debian:12
      command: [sh, -c, 'echo "$CONF" >/tmp/n; exec nginx -c /tmp/n']
      env:
      - name: CONF
        value: |
          daemon off; events {}
          http { log_format f '$request_uri $host agent=$http_user_agent accept=$http_accept x=$http_x_own'; access_log /dev/stdout f; server { listen 8080; return 204; } }
      ports: [{name: web, containerPort: 8080}]
      startupProbe: {httpGet: {port: web, path: "plain?a=1&b=%20"}, periodSeconds: 1, timeoutSeconds: 20, failureThreshold: 60}
      readinessProbe:
        periodSeconds: 1
        timeoutSeconds: 20
        httpGet:
          port: web
          path: /own path
          httpHeaders: [{name: Host, value: example.test}, {name: user-agent, value: mine}, {name: Accept, value: ""}, {name: X-Own, value: "1"}]
    E
    up p
    within 60 logged p ^/own
    k logs p | sed "s/$(field p '{.status.podIP}')/IP/; s,kube-probe/.* accept,kube-probe/N accept," | sort -u
  expect: |
    /own%20path example.test agent=mine accept=- x=1
    /plain?a=1&b=%20 IP agent=kube-probe/N accept=*/* x=-

- name: http-results
  about: Statuses below 400 pass; a redirect to another host passes with a warning; HTTPS is not verified.
  run: |
    pod p <<'E'
    initContainers:
    - name: server
      restartPolicy: Always
      startupProbe: {tcpSocket: {port: 8443}, periodSeconds: 1, failureThreshold: 90}
      image: debian:12
      command: [sh, -c, 'cd /tmp; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=x -keyout k -out c; echo "$CONF" >n; exec nginx -c /tmp/n']
      env:
      - name: CONF
        value: |
          daemon off; events {}
          http { access_log off; server { listen 8080; listen 8443 ssl; ssl_certificate /tmp/c; ssl_certificate_key /tmp/k; absolute_redirect off;
            location /away { return 302 http://elsewhere.invalid/; } location /here { return 301 /ok; } location /ok { return 200; }
            location /cached { return 304; } location /bad { return 400; } } }
    containers:
    - {name: away, image: "busybox:1", command: [sleep, "300"], readinessProbe: {httpGet: {port: 8080, path: /away}, periodSeconds: 2, timeoutSeconds: 20}}
    - {name: bad, image: "busybox:1", command: [sleep, "300"], readinessProbe: {httpGet: {port: 8080, path: /bad}, periodSeconds: 2, timeoutSeconds: 20}}
    - {name: cached, image: "busybox:1", command: [sleep, "300"], readinessProbe: {httpGet: {port: 8080, path: /cached}, periodSeconds: 2, timeoutSeconds: 20}}
    - {name: https, image: "busybox:1", command: [sleep, "300"], readinessProbe: {httpGet: {port: 8443, path: /here, scheme: HTTPS}, periodSeconds: 2, timeoutSeconds: 20}}
    E
    ready='{.status.containerStatuses[?(@.ready==true)].name}'
    within 90 is p "$ready" 'away cached https'
    field p "$ready"; echo
    within 120 events p ProbeWarning
    events p ProbeWarning | grep -o 'Readiness probe warning: Probe terminated redirects' | uniq
  expect: |
    away cached https
    Readiness probe warning: Probe terminated redirects

- name: readiness-follows-the-probe
  about: Readiness goes down and up with the probe, with an Event that has the probe's output, and restarts nothing.
  run: |
    pod p <<'E'
    containers:
    - name: c
      image: busybox:1
      command: [sleep, "300"]
      readinessProbe: {exec: {command: [sh, -c, "test ! -e /tmp/sick || { echo feeling sick; exit 1; }"]}, periodSeconds: 1, timeoutSeconds: 20, failureThreshold: 2, successThreshold: 2}
    E
    up p
    k exec p -- touch /tmp/sick
    within 60 is p '{.status.containerStatuses[0].ready}' false
    field p '{.status.phase} {range .status.conditions[?(@.status=="False")]}{.type}/{.reason}/{.message}; {end}{"\n"}'
    within 120 events p Unhealthy; events p Unhealthy | head -1
    k exec p -- rm /tmp/sick
    up p
    field p 'restarts={.status.containerStatuses[0].restartCount}'
  expect: |
    Running Ready/ContainersNotReady/containers with unready status: [c]; ContainersReady/ContainersNotReady/containers with unready status: [c]; 
    Readiness probe failed: feeling sick
    restarts=0

- name: startup-probe-holds-the-others
  about: Until the startup probe passes, the container is neither started nor ready, and no other probe runs.
  run: |
    pod p <<'E'
    containers:
    - name: c
      image: busybox:1
      command: [sleep, "300"]
      startupProbe: {exec: {command: [sh, -c, "echo >>/tmp/startup; test -e /tmp/go"]}, periodSeconds: 1, timeoutSeconds: 20, failureThreshold: 200}
      livenessProbe: {exec: {command: [touch, /tmp/liveness]}, periodSeconds: 1, timeoutSeconds: 20}
      readinessProbe: {exec: {command: [touch, /tmp/readiness]}, periodSeconds: 1, timeoutSeconds: 20}
    E
    within 90 k exec p -- sh -c 'test "$(wc -l </tmp/startup)" -ge 3'
    flags='{.status.phase} started={.status.containerStatuses[0].started} ready={.status.containerStatuses[0].ready}{"\n"}'
    within 60 is p '{.status.phase}' Running
    field p "$flags"
    k exec p -- sh -c 'ls /tmp; touch /tmp/go'
    up p
    field p "$flags"
  expect: |
    Running started=false ready=false
    startup
    Running started=true ready=true

- name: failed-probes-kill
  about: A failed liveness or startup probe kills the container within the probe's own grace period, and an Event says which.
  run: |
    for kind in liveness startup; do pod $kind <<E
    terminationGracePeriodSeconds: 500
    containers:
    - {name: c, image: "busybox:1", command: [sleep, "300"], ${kind}Probe: {tcpSocket: {port: 9}, periodSeconds: 1, failureThreshold: 2, terminationGracePeriodSeconds: 1}}
    E
    done
    for kind in liveness startup; do
      within 90 is $kind '{.status.containerStatuses[0].lastState.terminated.reason}' '.+'
      field $kind '{.status.phase} {.status.containerStatuses[0].lastState.terminated.reason} {.status.containerStatuses[0].lastState.terminated.exitCode} '
      within 120 events $kind Killing; events $kind Killing | grep -o "failed .* probe" | uniq
    done
  expect: |
    Running Error 137 failed liveness probe
    Running Error 137 failed startup probe

- name: exec-probe-failures
  about: An exec probe that outlasts its timeout fails, and one whose program is missing does not make the container ready.
  run: |
    pod slow <<'E'
    containers: [{name: c, image: "busybox:1", command: [sleep, "300"], readinessProbe: {exec: {command: [sleep, "100"]}, periodSeconds: 2, timeoutSeconds: 1}}]
    E
    pod missing <<'E'
    containers: [{name: c, image: "busybox:1", command: [sleep, "300"], readinessProbe: {exec: {command: [/no/such]}, periodSeconds: 2, timeoutSeconds: 20}}]
    E
    for p in slow missing; do within 90 events $p Unhealthy; ready $p && echo "$p is ready"; done
    events slow Unhealthy | grep -o 'timed out' | uniq
    events missing Unhealthy | grep -o /no/such | uniq
  expect: |
    timed out
    /no/such

- name: exec-probe-context
  about: An exec probe runs as the container's user, in its working directory and environment, and not before its initial delay.
  run: |
    pod p <<'E'
    containers:
    - name: c
      image: busybox:1
      command: [sh, -c, "date +%s >/tmp/begin; exec sleep 300"]
      workingDir: /etc
      env: [{name: NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
      securityContext: {runAsUser: 1000, runAsGroup: 2000}
      readinessProbe:
        exec: {command: [sh, -c, 'test -e /tmp/seen || echo `id -u` `id -g` $PWD $NAME `date +%s` >/tmp/seen']}
        initialDelaySeconds: 5
        periodSeconds: 1
        timeoutSeconds: 20
    E
    up p
    begin=$(date -d "$(field p '{.status.containerStatuses[0].state.running.startedAt}')" +%s)
    k exec p -- cat /tmp/seen | awk -v begin="$begin" '{ $5 = ($5 - begin >= 4 ? "delayed" : "early"); print }'
  expect: 1000 2000 /etc p delayed

- name: probes-while-terminating
  about: A terminating pod is no longer probed for liveness, and its readiness still follows its probe.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 200
    containers:
    - name: c
      image: busybox:1
      command: [sh, -c, "trap 'touch /tmp/ending' TERM; touch /tmp/up; until test -e /tmp/end; do sleep 0.5; done"]
      livenessProbe: {exec: {command: [test, "!", -e, /tmp/ending]}, periodSeconds: 1, timeoutSeconds: 20, failureThreshold: 1, terminationGracePeriodSeconds: 1}
      readinessProbe: {exec: {command: [sh, -c, "test -e /tmp/up -a ! -e /tmp/ending"]}, periodSeconds: 1, timeoutSeconds: 20, failureThreshold: 4}
    E
    up p
    k delete pod p --wait=false >/dev/null
    within 60 is p '{.status.containerStatuses[0].ready}' false
    field p '{.status.phase} ready={.status.containerStatuses[0].ready} '
    k exec p -- sh -c 'echo alive'
    k exec p -- touch /tmp/end 2>/dev/null
  expect: Running ready=false alive

- name: readiness-gate
  about: A pod with a readiness gate is ready only once that condition is true, and the node keeps the condition.
  run: |
    pod p <<'E'
    readinessGates: [{conditionType: example.test/gate}]
    containers: [{name: c, image: "busybox:1", command: [sleep, "300"]}]
    E
    why='{range .status.conditions[?(@.type=="Ready")]}{.status} {.reason} {.message}{end}'
    gate() { k patch pod p --subresource=status -p "{\"status\":{\"conditions\":[{\"type\":\"example.test/gate\",\"status\":\"$1\"}]}}" >/dev/null; }
    within 90 is p '{.status.conditions[?(@.type=="ContainersReady")].status}' True
    field p "$why"; echo
    gate True; up p
    gate False; within 60 is p "$why" 'False.*'
    field p "$why"
  expect: |
    False ReadinessGatesNotReady corresponding condition of pod readiness gate "example.test/gate" does not exist.
    False ReadinessGatesNotReady the status of pod readiness gate "example.test/gate" is not "True", but False

- name: unknown-port-name
  about: A probe that cannot be run, here for a port name that the container lacks, is reported and kills nothing.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 1
    containers:
    - name: c
      image: busybox:1
      command: [sleep, "300"]
      livenessProbe: {httpGet: {port: absent}, periodSeconds: 1, failureThreshold: 1}
      readinessProbe: {exec: {command: [sh, -c, "echo >>/tmp/probes; test `wc -l </tmp/probes` -gt 6"]}, periodSeconds: 1, timeoutSeconds: 20}
    E
    within 90 is p '{.status.containerStatuses[0].ready} {.status.containerStatuses[0].restartCount}' 'true.*|.* [1-9]'
    field p 'restarts={.status.containerStatuses[0].restartCount} '
    told() { events p Unhealthy | grep -om1 'Liveness probe errored'; }
    once 120 told
  expect: restarts=0 Liveness probe errored

- name: thresholds-count-in-a-row
  about: Only consecutive results count towards a threshold.
  run: |
    alternate='echo >>/tmp/$0; test $((`wc -l </tmp/$0` % 2)) = 0'
    pod p <<E
    terminationGracePeriodSeconds: 1
    containers:
    - name: c
      image: busybox:1
      command: [sleep, "300"]
      livenessProbe: {exec: {command: [sh, -c, '$alternate', liveness]}, periodSeconds: 1, timeoutSeconds: 20, failureThreshold: 2}
      readinessProbe: {exec: {command: [sh, -c, '$alternate', readiness]}, periodSeconds: 1, timeoutSeconds: 20, successThreshold: 2}
    E
    within 90 k exec p -- sh -c 'test "$(wc -l </tmp/liveness)" -gt 6' || echo "too few probes"
    within 60 is p '{.status.phase}' Running
    field p 'ready={.status.containerStatuses[0].ready} restarts={.status.containerStatuses[0].restartCount}'
  expect: ready=false restarts=0

- name: probes-begin-anew-after-a-restart
  about: A liveness kill runs the preStop hook, and the next container must pass its startup probe again.
  run: |
    pod p <<'E'
    terminationGracePeriodSeconds: 60
    volumes: [{name: v, emptyDir: {}}]
    containers:
    - name: c
      image: busybox:1
      command: [sh, -c, "trap exit TERM; test -e /v/hook || touch /tmp/started; sleep 300 & wait"]
      volumeMounts: [{name: v, mountPath: /v}]
      lifecycle: {preStop: {exec: {command: [touch, /v/hook]}}}
      startupProbe: {exec: {command: [sh, -c, "echo >>/tmp/asked; test -e /tmp/started"]}, periodSeconds: 1, timeoutSeconds: 20, failureThreshold: 200}
      livenessProbe: {exec: {command: ["false"]}, periodSeconds: 1, timeoutSeconds: 20, failureThreshold: 1}
    E
    within 90 is p '{.status.containerStatuses[0].restartCount}' 1
    within 60 k exec p -- sh -c 'test "$(wc -l </tmp/asked)" -gt 2'
    field p '{range .status.containerStatuses[0]}started={.started} ready={.ready} restarts={.restartCount}{end}'
  expect: started=false ready=false restarts=1

- name: liveness-under-never
  about: Under restartPolicy Never, a failed liveness probe ends the container for good, and the others keep running.
  run: |
    pod p <<'E'
    restartPolicy: Never
    terminationGracePeriodSeconds: 1
    containers:
    - {name: a, image: "busybox:1", command: [sleep, "300"], livenessProbe: {tcpSocket: {port: 9}, periodSeconds: 1, failureThreshold: 1}}
    - {name: b, image: "busybox:1", command: [sleep, "300"]}
    E
    within 90 is p '{.status.containerStatuses[0].state.terminated.exitCode} {.status.containerStatuses[1].ready}' '.+ true'
    field p '{.status.phase} {.status.containerStatuses[0].state.terminated.exitCode} {.status.containerStatuses[*].ready} {.status.containerStatuses[*].restartCount} '
    k get pod p --no-headers | awk '{print $2, $3}'
  expect: Running 137 false true 0 0 1/2 Error

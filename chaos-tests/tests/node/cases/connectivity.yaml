- name: host-port
  about: A container's hostPort answers at the address of its node.
  run: |
    pod web <<'E'
    terminationGracePeriodSeconds: 1
    containers:
    - {name: c, image: "busybox:1", command: [sh, -c, "echo hello >/tmp/index.html; httpd -f -p 8080 -h /tmp"], ports: [{containerPort: 8080, hostPort: 18471}], readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}}
    E
    up web
    pod client <<E
    restartPolicy: Never
    containers: [{name: c, image: "busybox:1", command: [timeout, "30", wget, -qO-, "http://$(field web '{.status.hostIP}'):18471/"]}]
    E
    output client
  expect: hello

- name: pod-egress
  about: A pod reaches a host that is no node and knows no route to pods.
  run: |
    slice() { kubectl -n default get endpointslices -l kubernetes.io/service-name=kubernetes -o "jsonpath=$1"; }
    to="$(slice '{.items[0].endpoints[0].addresses[0]}')/$(slice '{.items[0].ports[0].port}')"
    for network in true false; do pod "host-$network" <<E
    restartPolicy: Never
    hostNetwork: $network
    containers: [{name: c, image: "debian:12", command: [bash, -c, "timeout 60 bash -c ': </dev/tcp/$to' && echo connected || echo no answer"]}]
    E
    done
    echo "node: $(output host-true), pod: $(output host-false)"
  expect: "node: connected, pod: connected"

# Three Redis servers, each with a Sentinel, and a client that notes every acknowledged write.
apiVersion: v1
kind: ConfigMap
metadata: {name: redis}
data:
  start: |
    #!/bin/bash
    until first=$(getent hosts redis-0.redis | cut -d' ' -f1) && [ -n "$first" ]; do sleep 0.2; done
    if [ "$1" = sentinel ]; then
      printf 'sentinel %s\n' "monitor main $first 6379 2" 'down-after-milliseconds main 4000' 'failover-timeout main 3000' >/data/conf
      exec redis-server /data/conf --sentinel
    fi
    [ "$HOSTNAME" = redis-0 ] || follow="--replicaof $first 6379"
    exec redis-server --dir /data --protected-mode no --repl-diskless-sync-delay 0 $follow
  primary: |
    #!/bin/bash
    # Prints the primary, once both other servers are connected to it. After a partition there are two for a while.
    while sleep 0.2; do
      roles=$(for pod in redis-{0,1,2}; do echo $pod $(timeout 2 redis-cli -h $pod.redis role 2>&1); done)
      [ "$(grep -c 'slave .* connected' <<<"$roles")" = 2 ] && grep -oP '^\S+(?= master)' <<<"$roles" && exit
    done
  settled: |
    #!/bin/bash
    # A Sentinel can fail over only when it knows the replicas and the other Sentinels.
    for pod in redis-{0,1,2}; do
      until timeout 2 redis-cli -h $pod.redis -p 26379 info sentinel | grep -q slaves=2,sentinels=3; do sleep 0.5; done
    done
  write: |
    #!/bin/bash
    # Like most clients, it stays with a primary until a write fails.
    while primary=$(/app/primary); do
      while ((++n)) && [ "$(timeout 2 redis-cli -h $primary.redis sadd writes $n)" = 1 ]; do echo $n >>/data/acknowledged; sleep 0.2; done
    done
  verify: |
    #!/bin/bash
    set -eo pipefail
    sort /data/acknowledged >/data/expected
    lost=$(redis-cli -h "$(/app/primary).redis" smembers writes | sort | comm -13 - /data/expected | wc -l)
    echo "$lost of $(wc -l </data/expected) acknowledged writes are lost"
    [ "$lost" = 0 ]
---
apiVersion: v1
kind: Service
metadata: {name: redis}
spec: {clusterIP: None, selector: {app: redis}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: redis}
spec:
  replicas: 3
  serviceName: redis
  selector: {matchLabels: {app: redis}}
  template:
    metadata: {labels: {app: redis}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - {name: redis, image: "redis:1", command: [/app/start], volumeMounts: [{name: app, mountPath: /app}]}
      - {name: sentinel, image: "redis:1", command: [/app/start, sentinel], volumeMounts: [{name: app, mountPath: /app}]}
      volumes: [{name: app, configMap: {name: redis, defaultMode: 0555}}]
---
apiVersion: v1
kind: Pod
metadata: {name: client}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: client, image: "redis:1", command: [/app/write], volumeMounts: [{name: app, mountPath: /app}]}]
  volumes: [{name: app, configMap: {name: redis, defaultMode: 0555}}]

# Records its preStop hook and SIGTERM in /var/lib/test/notes, after a delay that only an orderly shutdown waits for,
# and whether the API accepted a connection then.
apiVersion: v1
kind: Pod
metadata:
  name: witness
spec:
  containers:
    - name: main
      image: busybox:1
      command:
        - sh
        - -c
        - |
          trap 'sleep 3; echo SIGTERM >>/test/notes; nc -w 10 $KUBERNETES_SERVICE_HOST 443 -e true && echo API >>/test/notes; exit' TERM
          while :; do sleep 3600 & wait; done
      lifecycle:
        preStop:
          exec:
            command: [sh, -c, "sleep 3; echo preStop >>/test/notes"]
      resources:
        limits: { cpu: 500m, memory: 64Mi }
      volumeMounts:
        - { name: test, mountPath: /test }
  volumes:
    - name: test
      hostPath: { path: /var/lib/test }

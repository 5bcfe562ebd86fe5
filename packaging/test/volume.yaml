# A pod with a claim of the default class.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: { storage: 32Mi }
---
apiVersion: v1
kind: Pod
metadata:
  name: keeper
spec:
  containers:
    - name: main
      image: busybox:1
      command: [sh, -c, "cd /data; trap exit TERM; while :; do sleep 3600 & wait; done"]
      volumeMounts:
        - { name: data, mountPath: /data }
  volumes:
    - name: data
      persistentVolumeClaim: { claimName: data }

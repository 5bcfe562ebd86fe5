# Two containers that want more than their limits, and a privileged one.
apiVersion: v1
kind: Pod
metadata:
  name: cgroups
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  containers:
    - name: memory
      image: kontiki.io/demo:1
      args: [alloc, "64"]
      resources:
        limits: { memory: 32Mi }
    - name: cpu
      image: kontiki.io/demo:1
      args: [spin, "3600"]
      resources:
        limits: { cpu: 100m }
    - name: privileged
      image: busybox:1
      command: [sleep, "3600"]
      securityContext: { privileged: true }

# What the image's test runs.
apiVersion: v1
kind: Service
metadata: { name: web }
spec:
  selector: { app: web }
  ports: [{ port: 80, targetPort: 8080 }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: web }
spec:
  selector: { matchLabels: { app: web } }
  template:
    metadata: { labels: { app: web } }
    spec:
      containers:
        - name: demo
          image: kontiki.io/demo:1
          env: [{ name: PORT, value: "8080" }]
          resources: { limits: { cpu: 500m, memory: 64Mi } }
          lifecycle: { preStop: { exec: { command: [/demo, write, /data/stopped, hook] } } }
          volumeMounts: [{ name: data, mountPath: /data }]
          volumeDevices: [{ name: block, devicePath: /dev/block }]
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 32Mi } } }
    - metadata: { name: block }
      spec: { accessModes: [ReadWriteOnce], volumeMode: Block, resources: { requests: { storage: 32Mi } } }

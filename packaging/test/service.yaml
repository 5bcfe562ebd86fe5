# A server behind a Service, and a pod to ask it from.
apiVersion: v1
kind: Service
metadata:
  name: web
spec:
  type: NodePort
  selector: { app: web }
  ports:
    - { port: 80, targetPort: 8080, nodePort: 30080 }
---
apiVersion: v1
kind: Pod
metadata:
  name: web
  labels: { app: web }
spec:
  # The numbers of system calls differ between architectures.
  securityContext:
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: main
      image: kontiki.io/demo:1
      resources:
        limits: { cpu: 500m, memory: 64Mi }
---
apiVersion: v1
kind: Pod
metadata:
  name: client
spec:
  containers:
    - name: main
      image: kontiki.io/demo:1

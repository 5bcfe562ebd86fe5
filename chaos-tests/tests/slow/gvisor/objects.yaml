apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: gvisor}
handler: runsc
---
apiVersion: v1
kind: Pod
metadata: {name: sandboxed, labels: {app: sandboxed}}
spec:
  nodeName: w1
  runtimeClassName: gvisor
  containers:
    - name: web
      image: kontiki.io/demo:1
      ports: [{containerPort: 8080, hostPort: 8088}]
      readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1}
      startupProbe: {tcpSocket: {port: 8080}, periodSeconds: 1, failureThreshold: 60}
---
apiVersion: v1
kind: Pod
metadata: {name: plain, labels: {app: plain}}
spec:
  nodeName: w2
  containers: [{name: web, image: "kontiki.io/demo:1"}]
---
apiVersion: v1
kind: Service
metadata: {name: sandboxed}
spec: {selector: {app: sandboxed}, ipFamilyPolicy: RequireDualStack, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: plain}
spec: {selector: {app: plain}, ipFamilyPolicy: RequireDualStack, ports: [{port: 80, targetPort: 8080}]}

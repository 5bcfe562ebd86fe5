# What one round of the soak test creates and deletes. ROUND stands for a name that is never used again.
apiVersion: v1
kind: Namespace
metadata: {name: ROUND}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: things.ROUND.test}
spec:
  group: ROUND.test
  scope: Namespaced
  names: {plural: things, kind: Thing}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
apiVersion: v1
kind: Secret
metadata: {name: web}
stringData: {key: value}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: pages}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 4
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: secret, secret: {secretName: web}}]
      containers:
        - name: web
          image: kontiki.io/demo:1
          envFrom: [{secretRef: {name: web}}]
          readinessProbe: {httpGet: {port: 8080}}
          volumeMounts: [{name: secret, mountPath: /secret}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  rules:
    - host: ROUND.test
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: inside}
spec: {podSelector: {}, ingress: [{from: [{podSelector: {}}]}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: fetch}
spec:
  completions: 6
  parallelism: 3
  template:
    spec:
      restartPolicy: Never
      volumes: [{name: pages, persistentVolumeClaim: {claimName: pages}}]
      containers:
        - name: fetch
          image: busybox:1
          command: [sh, -c, "until timeout 3 wget -qO /pages/index http://web; do sleep 1; done"]
          volumeMounts: [{name: pages, mountPath: /pages}]

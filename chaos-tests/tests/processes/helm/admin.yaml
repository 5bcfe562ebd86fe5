# A chart as k3s users write it.
apiVersion: v1
kind: Secret
metadata: {name: login, namespace: kube-system}
type: kubernetes.io/basic-auth
stringData: {username: user, password: secret}
---
apiVersion: v1
kind: Secret
metadata: {name: words, namespace: kube-system}
stringData: {values.yaml: "words: {b: secret, c: secret}"}
---
apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata:
  name: web
  namespace: kube-system
spec:
  repo: http://repository.default.svc.cluster.local:8080
  chart: web
  version: 1.0.0
  authSecret:
    name: login
  targetNamespace: shop
  createNamespace: true
  failurePolicy: abort
  timeout: 2m
  set:
    clusterRole: "true"
    words.c: "x,$(NAME)"
  valuesContent: |-
    words:
      a: content
      b: content
  valuesSecrets:
  - name: words
    keys: [values.yaml]

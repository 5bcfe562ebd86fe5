# The core of Argo CD and a Git server, as the containers of one pod. The repository holds the Deployment `web`.
apiVersion: v1
kind: ServiceAccount
metadata: {name: argocd}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: argocd}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: argocd, namespace: default}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: argocd-cm, labels: {app.kubernetes.io/part-of: argocd}}
---
apiVersion: v1
kind: Secret
metadata: {name: argocd-secret, labels: {app.kubernetes.io/part-of: argocd}}
stringData: {server.secretkey: test}
---
apiVersion: argoproj.io/v1alpha1
kind: AppProject
metadata: {name: default}
spec:
  sourceRepos: ["*"]
  destinations: [{server: "*", namespace: default}]
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: web}
spec:
  project: default
  source: {repoURL: "git://127.0.0.1/shop", path: ., targetRevision: main}
  destination: {server: "https://kubernetes.default.svc", namespace: default}
  syncPolicy: {automated: {selfHeal: true}}
---
apiVersion: v1
kind: Pod
metadata: {name: argocd}
spec:
  serviceAccountName: argocd
  volumes: [{name: plugins, emptyDir: {}}]
  containers:
  - name: git
    image: argocd:1
    command: [bash, -ec]
    args:
    - |
      git init --initial-branch=main /tmp/shop
      cd /tmp/shop
      git config user.name test
      git config user.email test@example.test
      cat >web.yaml <<END
      apiVersion: apps/v1
      kind: Deployment
      metadata: {name: web}
      spec:
        replicas: 1
        selector: {matchLabels: {app: web}}
        template:
          metadata: {labels: {app: web}}
          spec: {containers: [{name: web, image: "kontiki.io/demo:1"}]}
      END
      git add web.yaml
      git commit --message=first
      exec git daemon --listen=127.0.0.1 --export-all --base-path=/tmp /tmp/shop
  - name: redis
    image: argocd:1
    command: [redis-server, --bind, 127.0.0.1, --save, ""]
  - name: repo-server
    image: argocd:1
    args: [--redis, "127.0.0.1:6379"]
    env:
    - {name: ARGOCD_BINARY_NAME, value: argocd-repo-server}
    - {name: ARGOCD_GPG_ENABLED, value: "false"}
    volumeMounts: [{name: plugins, mountPath: /home/argocd/cmp-server/plugins}]
  - name: controller
    image: argocd:1
    args: [--redis, "127.0.0.1:6379", --repo-server, "127.0.0.1:8081", --app-resync, "5", --app-resync-jitter, "0"]
    env: [{name: ARGOCD_BINARY_NAME, value: argocd-application-controller}]

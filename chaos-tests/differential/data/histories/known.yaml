# The differences that have a reason. `detail` and `history` are regular expressions for one line of a failure, and for its
# history up to that step. With `diverges`, the step's other differences follow from this one, and the history ends there.

- detail: '^Kubernetes does not come to rest'
  history: '"image":"failing"|change-replicasets|unselect-pods'
  reason: Only its client's rate limit keeps Kubernetes from replacing pods or ReplicaSets that are never what it wants. Kontiki backs off.

# Kontiki's own annotations (docs/reference/annotations.md).
- detail: '^CronJob/.*\.annotations\.kontiki\.io/scheduled-runs is ".*" against null'
  reason: A CronJob remembers which times it has run, so that a clock that is set back repeats none.
- detail: '^Pod/.*\.annotations\.kontiki\.io/start-without-masters is "false" against null'
  history: '"type":"Recreate"'
  reason: The pods of a Recreate Deployment do not start on a node that has no contact with the masters.
- detail: '^Pod/.*\.annotations\.kontiki\.io/failed-daemon-pods is "\d+" against null'
  history: '"family":"DaemonSet"'
  reason: A DaemonSet's back-off is kept in its pods, so that it outlasts a leader.
- detail: '^Job/.*\.annotations\.kontiki\.io/recent-failures is ".*" against null'
  reason: A Job's back-off is kept in the Job, so that it outlasts a leader.

# Kubernetes has changed since 1.34.
- detail: '^Job/.*\.status\.startTime is null against "<time>"'
  history: '"suspend":true'
  reason: Suspending a Job clears its start time since 1.36.

# Kontiki goes on where Kubernetes stands still (docs/reference/controllers.md).
- detail: '^Deployment/.*\.status\.availableReplicas is '
  history: '"DELETE\.pods"'
  diverges: true
  reason: A Deployment does not count pods as available that their ReplicaSet has given up but cannot delete, and so goes on with its rollout.
- detail: '^Deployment/.*: \.status\.(conditions\.Available|\w*[rR]eplicas) is '
  history: '(CREATE|UPDATE)\.replicasets|count/replicasets'
  reason: A Deployment's counts stay current while its write to a ReplicaSet is refused. Kubernetes then leaves the status as it was.
- detail: '^PersistentVolumeClaim/.*: Kontiki has more'
  history: '"volumeClaimTemplates":\[\{"metadata":\{[^\]]*(\][^\]]*){0,3}"resourceVersion":"4711"'
  diverges: true
  reason: Kubernetes copies a claim template's resourceVersion, and so can never create the claim.
- detail: '^ControllerRevision/web<long>-<hash 1>: Kontiki has more, 1 against 0'
  history: '"kind":"DaemonSet","metadata":\{"name":"web\{247x\}"'
  diverges: true
  reason: Kubernetes does not shorten the name of a DaemonSet's revision, and so can never create it.
- detail: '^(ConfigMap|ClusterRole|Widget|Namespace)/.*: (Kontiki has fewer|\.metadata\.deletionTimestamp is "<time>" against null)'
  history: '\{"patch":\{"target":"CustomResourceDefinition/.*"served":false.*\{"delete":\{"target":"Widget/\w"(,"cascade":"(Foreground|Background)")?\}\}(,"change_leader")?\]\]\}$'
  diverges: true
  reason: Kubernetes keeps the dependents of a deleted owner if they name a version that is no longer served.

# Deletions in the foreground.
- detail: '^(ConfigMap|ClusterRole|Widget|Namespace)/.*: Kontiki has more'
  history: '"orphan"\],"name":"[^"]*","ownerReferences".*"cascade":"Foreground"\}\}(,"change_leader")?\]\]\}$'
  diverges: true
  reason: A dependent's finalizer orphan also holds when its owner is deleted in the foreground. Kubernetes then deletes what it protects.
- detail: '^ControllerRevision/.*: Kontiki has fewer, 0 against 1'
  history: '"target":"StatefulSet/[^"]*","cascade":"Foreground"'
  reason: Kubernetes creates a revision again for a StatefulSet that is being deleted.

# Without consequence.
- detail: '^CustomResourceDefinition/.*\.metadata\.deletionGracePeriodSeconds is 0 against null'
  reason: Kubernetes deletes a CRD by other code than other objects, which sets no grace period.

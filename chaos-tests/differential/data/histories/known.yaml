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

# Kubernetes has changed since 1.34.
- detail: '^Job/.*\.status\.startTime is null against "<time>"'
  history: '"suspend":true'
  reason: Suspending a Job clears its start time since 1.36.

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
- detail: '^StatefulSet/.*: \.status\.currentRevision is '
  history: '"updateStrategy":\{"type":"OnDelete"\}.*"with":\{"spec":\{"template"'
  diverges: true
  reason: An OnDelete StatefulSet completes its update once all pods are new. In 1.34, it keeps its first revision as the current one.
- detail: '^Pod/[^:]*: (\.metadata\.(labels\.controller-revision-hash|deletionTimestamp) is |Kontiki has fewer)'
  history: '"podManagementPolicy":"Parallel".*(("with":\{"spec":\{"template").*("fate":"unready")|("fate":"unready").*("with":\{"spec":\{"template")|"image":"unready".*("with":\{"spec":\{"template"|"create"))'
  diverges: true
  reason: The update of a Parallel StatefulSet replaces its old pods that are unavailable. In 1.34, it waits for them.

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
- detail: '^ControllerRevision/.*: Kontiki has fewer, 0 against 1'
  history: '"target":"StatefulSet/[^"]*","cascade":"Foreground"'
  reason: Kubernetes creates a revision again for a StatefulSet that is being deleted.

# Owners and namespaces.
- detail: '^(ConfigMap|ClusterRole|Widget|Namespace)/.*: (Kontiki has fewer|\.metadata\.deletionTimestamp is "<time>" against null)'
  history: '\{"patch":\{"target":"CustomResourceDefinition/.*"served":false.*\{"delete":\{"target":"(Widget/a|CustomResourceDefinition/[^"]*)"(,"cascade":"(Foreground|Background)")?\}\}(,"change_leader")?\]\]\}$'
  diverges: true
  reason: Kubernetes keeps the dependents of a deleted owner if they name a version that is no longer served.
- detail: '^Widget/a: Kontiki has fewer|^(ConfigMap|ClusterRole|Widget|Namespace)/.*: \.metadata\.(finalizers is |ownerReferences is (null|\[.*) against \[)|^CustomResourceDefinition/.*: Kontiki has fewer'
  history: '\{"patch":\{"target":"CustomResourceDefinition/.*"served":false.*\{"delete":\{"target":"(Widget/a|CustomResourceDefinition/[^"]*)"(,"cascade":"\w+")?\}\}(,"change_leader")?\]\]\}$'
  diverges: true
  reason: Kubernetes neither orphans nor finishes a foreground deletion through a version that is no longer served.
- detail: '^(ConfigMap|ClusterRole|Widget|Namespace)/.*: (Kontiki has more|\.metadata\.deletionTimestamp is null against|\.metadata\.ownerReferences is (null against|\[.* against \[))'
  history: '"orphan"\],"name":"([^"]*","ownerReferences"|(\{ns\}-)?(a".*[/-]a|b".*[/-]b|c".*[/-]c|d".*[/-]d|e".*[/-]e|f".*[/-]f|g".*[/-]g|h".*[/-]h|i".*[/-]i|second".*[/-]second)","with":\{"metadata":\{"ownerReferences":\[\{).*"Foreground"|"foregroundDeletion"\].*"orphan"\]|"orphan"\].*"foregroundDeletion"\]'
  diverges: true
  reason: A dependent's finalizer orphan also holds when its owner is deleted in the foreground. Kubernetes then deletes what it protects.
- detail: '^(ConfigMap|ClusterRole|Widget|Namespace)/.*: Kontiki has fewer|^Namespace/\{ns\}-second: \.metadata\.finalizers is '
  history: '[/-](a","with":\{"metadata":\{"ownerReferences":\[\{"blockOwnerDeletion":true,"kind":"\w+","name":"(\{ns\}-)?a"|b","with":\{"metadata":\{"ownerReferences":\[\{"blockOwnerDeletion":true,"kind":"\w+","name":"(\{ns\}-)?b"|c","with":\{"metadata":\{"ownerReferences":\[\{"blockOwnerDeletion":true,"kind":"\w+","name":"(\{ns\}-)?c"|d","with":\{"metadata":\{"ownerReferences":\[\{"blockOwnerDeletion":true,"kind":"\w+","name":"(\{ns\}-)?d"|e","with":\{"metadata":\{"ownerReferences":\[\{"blockOwnerDeletion":true,"kind":"\w+","name":"(\{ns\}-)?e"|f","with":\{"metadata":\{"ownerReferences":\[\{"blockOwnerDeletion":true,"kind":"\w+","name":"(\{ns\}-)?f"|g","with":\{"metadata":\{"ownerReferences":\[\{"blockOwnerDeletion":true,"kind":"\w+","name":"(\{ns\}-)?g"|h","with":\{"metadata":\{"ownerReferences":\[\{"blockOwnerDeletion":true,"kind":"\w+","name":"(\{ns\}-)?h"|i","with":\{"metadata":\{"ownerReferences":\[\{"blockOwnerDeletion":true,"kind":"\w+","name":"(\{ns\}-)?i"|second","with":\{"metadata":\{"ownerReferences":\[\{"blockOwnerDeletion":true,"kind":"\w+","name":"(\{ns\}-)?second").*"cascade":"Foreground"\}\}(,"change_leader")?\]\]\}$'
  diverges: true
  reason: The foreground deletion of an object that owns itself ends. In Kubernetes, it waits for itself.
- detail: '\.metadata\.ownerReferences\[\]\.blockOwnerDeletion is true against false'
  history: '[fF]oreground.*[fF]oreground'
  diverges: true
  reason: Kubernetes suspects a cycle wherever a foreground deletion meets an earlier one, and lets the owner go before its dependents.
- detail: '^Namespace/\{ns\}: \.status\.conditions\.Namespace(Content|Finalizers)Remaining is "True Some\w+" against "False Content\w+"'
  history: '^\{"family":"(Deployment|Replica\w+|\w+Set|\w*Job)".*"delete":\{"target":"Namespace/\{ns\}"'
  reason: A namespace's conditions say what remains. Kubernetes reports that all content is removed while pods are left.

# Deployments, taints and budgets.
- detail: '^Deployment/.*: \.status\.conditions\.ReplicaFailure is '
  history: '"paused":true|"target":"Deployment/[^"]*","cascade":"(Foreground|Orphan)"'
  reason: A Deployment's ReplicaFailure stays current while it is paused or being deleted. Kubernetes then leaves it as it was.
- detail: '^Deployment/.*: \.status\.conditions\.Progressing is "True <in progress>" against "True NewReplicaSetAvailable"'
  history: '"image":"v1".*"image":"v1"|"image":"v2".*"image":"v2"|"image":"v3".*"image":"v3"|"image":"unready".*"image":"unready"'
  reason: A rollback is a rollout with a deadline. If it stalls, Kubernetes may go on reporting the previous one as complete.
- detail: '^Deployment/.*: \.status\.conditions\.Progressing is "True [^"]*" against "(True <in progress>|True NewReplicaSetAvailable|Unknown DeploymentResumed)"'
  history: '"UPDATE\.replicasets"'
  reason: A Deployment's conditions stay current while its write to a ReplicaSet is refused. Kubernetes then leaves the status as it was.
- detail: '^Pod/.*: \.status\.conditions\.DisruptionTarget is '
  history: '"DELETE\.pods".*"taints":\[\{"effect":"NoExecute"|"taints":\[\{"effect":"NoExecute".*"DELETE\.pods"'
  diverges: true
  reason: A refused eviction for a taint is retried until it succeeds. Kubernetes gives up.
- detail: '^Pod/.*: \.status\.conditions\.DisruptionTarget is .* against "True DeletionByTaintManager"'
  history: '"example\.com/hold".*("with":\{"spec":\{"(template|replicas|ordinals)"|"pod":\{).*"taints":\[\{"effect":"NoExecute"'
  reason: A taint evicts no pod that is already being deleted. Kubernetes marks it as evicted nevertheless.
- detail: '^Pod/.*: \.status\.conditions\.DisruptionTarget is '
  history: '^\{"family":"DaemonSet".*"example\.com/hold".*"taints":\[\{"effect":"NoExecute"'
  reason: A DaemonSet deletes its pod from a tainted node, too. Whether the pod is marked as evicted before that is a race.
- detail: '^Pod/.*: \.status\.conditions\.Ready is "False" against "True"'
  history: '"example\.com/hold".*"delete":\{"target":"Node/'
  reason: A deleted Node's kubelet gets the time to stop its pods, and reports that. Kubernetes fails them and leaves them ready.
- detail: '^PodDisruptionBudget/.*: \.status\.disruptedPods\.\S+ is null against "<time>"'
  history: '"family":"StatefulSet".*"fate":"evicted"'
  diverges: true
  reason: If Kubernetes misses the moment in which an evicted pod is gone, it takes the next one of that name as evicted for two minutes.
- detail: '^PodDisruptionBudget/.*: \.status\.(currentHealthy|desiredHealthy|expectedPods) is '
  history: '("maxUnavailable":[^{]*"selector"|"minAvailable":"50%").*("finalizers"|"DELETE\.pods").*\{"delete":\{"target":"(Deployment|ReplicaSet|ReplicationController|StatefulSet)/[^"]*"(,"cascade":"Background")?\}\}'
  reason: A budget whose pods outlast their owner allows nothing, and keeps its last counts. Which those are is a race.

# StatefulSets and DaemonSets.
- detail: '^Pod/[^:]*: Kontiki has more, 1 against 0'
  history: '^\{"family":"StatefulSet".*"fate":"relabelled".*"fate":"(deleted|evicted)"\}\}(,"change_leader")?\]\]\}$'
  diverges: true
  reason: A StatefulSet goes on as soon as the foreign pod with one of its names is gone. Kubernetes notices that only at its next retry.
- detail: '^Pod/[^:]*: (Kontiki has fewer|\.metadata\.deletionTimestamp is "<time>" against null)|^PersistentVolumeClaim/[^:]*: \.metadata\.ownerReferences'
  history: '(("podManagementPolicy":"Parallel").*("CREATE\.pods(\.1)?"|"hard":\{"pods"|"CREATE\.persistentvolumeclaims\.1"|"DELETE\.pods")|("CREATE\.pods(\.1)?"|"hard":\{"pods"|"CREATE\.persistentvolumeclaims\.1"|"DELETE\.pods").*("podManagementPolicy":"Parallel")|"podManagementPolicy":"Parallel".*"fate":"relabelled").*("with":\{"spec":\{("replicas":[1-3]|"(ordinals|persistentVolumeClaimRetentionPolicy)":\{[^}]*\})\}\}|"fate":\{"exits":1\})\}\}(,"change_leader")?\]\]\}$'
  diverges: true
  reason: A Parallel StatefulSet that cannot create or delete one pod still scales down, removes failed pods, and applies its retention policy.
- detail: '^Pod/[^:]*: (Kontiki has more|\.status\.phase is "Running" against "Failed")'
  history: '"podManagementPolicy":"Parallel".*"fate":"relabelled".*\],\[|(("podManagementPolicy":"Parallel").*("DELETE\.pods")|("DELETE\.pods").*("podManagementPolicy":"Parallel")).*"exits":1.*\],\['
  diverges: true
  reason: A Parallel StatefulSet creates its other pods while one name is taken, or one failed pod cannot be deleted.
- detail: '^Pod/[^:]*: (Kontiki has |\.metadata\.deletionTimestamp is )|^PersistentVolumeClaim/[^:]*: \.metadata\.ownerReferences'
  history: '(("podManagementPolicy":"Parallel").*("(CREATE\.)?persistentvolumeclaims(\.1)?"(:"\d")?\})|("(CREATE\.)?persistentvolumeclaims(\.1)?"(:"\d")?\}).*("podManagementPolicy":"Parallel")).*"with":\{"spec":\{"ordinals"|"podManagementPolicy":"Parallel".*"with":\{"spec":\{"ordinals".*"(CREATE\.)?persistentvolumeclaims(\.1)?"(:"\d")?\}'
  diverges: true
  reason: A Parallel StatefulSet whose ordinals have moved tends and removes its pods while a new claim is refused.
- detail: '^Pod/[^:]*: (Kontiki has |\.metadata\.deletionTimestamp is )|^PersistentVolumeClaim/[^:]*: \.metadata\.ownerReferences'
  history: '"podManagementPolicy":"Parallel".*("finalizers":\["example\.com/hold"\],("generat[^{]*)?"labels":\{"app"|"fate":"relabelled").*"cascade":"Orphan".*"create"'
  diverges: true
  reason: A Parallel StatefulSet goes on while a pod of its predecessor, which it cannot adopt, has one of its names.
- detail: '^PersistentVolumeClaim/[^:]*: \.metadata\.ownerReferences'
  history: '"finalizers":\["example\.com/hold"\],("generat[^{]*)?"labels":\{"app".*\],\[.*"with":\{"spec":\{"(replicas|ordinals|persistentVolumeClaimRetentionPolicy)"'
  diverges: true
  reason: The retention policy also applies to the claims of a pod that has ended and is held by a finalizer. Kubernetes passes over that pod.
- detail: '^ControllerRevision/.*: Kontiki has fewer, 0 against 1'
  history: '^\{"family":"DaemonSet".*(("revisionHistoryLimit").*("(CREATE|DELETE)\.pods"|"hard":\{"pods")|("(CREATE|DELETE)\.pods"|"hard":\{"pods").*("revisionHistoryLimit"))'
  reason: A DaemonSet trims its history while its pods are refused.
- detail: '^Pod/<generated>: Kontiki has fewer'
  history: '^\{"family":"DaemonSet".*(("maxSurge").*("DELETE\.pods")|("DELETE\.pods").*("maxSurge")).*"exits":1.*\],\['
  diverges: true
  reason: A surging DaemonSet starts at most one pod beside a failed one that cannot be deleted, and pauses its update. Kubernetes piles them up.
- detail: '^StatefulSet/.*: \.status\.(currentRevision|updateRevision|currentReplicas|updatedReplicas|observedGeneration) is '
  history: '("example\.com/hold"|"DELETE\.pods").*"target":"StatefulSet/[^"]*","cascade":"Foreground"'
  reason: A StatefulSet that is being deleted keeps the revisions in its status. Kubernetes derives them from the one that it creates again.

# Jobs.
- detail: '^Job/.*: \.metadata\.labels\.(batch\.kubernetes\.io/)?(controller-uid|job-name) is ".*" against null'
  history: '"suspend-jobs"'
  reason: A Job without labels gets those of its template. Kubernetes leaves out the generated ones if a webhook has patched the Job.
- detail: '^Job/.*: \.status\.ready is [1-9] against \d$'
  history: '"DELETE\.pods"'
  diverges: true
  reason: Kubernetes no longer counts a pod as ready that it has failed to delete, and announces no outcome of the Job until it can.
- detail: '^Job/.*: \.status\.(failed|failedIndexes|uncountedTerminatedPods\.failed(\[\])?) is '
  history: '"UPDATE\.pods".*"(successPolicy|backoffLimitPerIndex)"|"(successPolicy|backoffLimitPerIndex)".*"UPDATE\.pods"'
  reason: Kubernetes takes a pod that it has stopped for a failure of its own, if it cannot remove the finalizer at once.
- detail: '^Job/.*: \.status\.conditions\.Suspended is null against "True JobSuspended"'
  history: '"UPDATE\.pods".*"suspend":true|"suspend":true.*"UPDATE\.pods"'
  reason: Suspending a Job that needs no more successes completes it. Kubernetes calls it suspended if it cannot stop the pods at once.
- detail: '^Job/.*: \.status\.failed is '
  history: '"finalizers":\["example\.com/hold"\].*"target":"(Cron)?Job/[^"]*","cascade":"Foreground"'
  diverges: true
  reason: The pods of a Job that is deleted in the foreground count as failed if the garbage collector is faster than the Job controller.
- detail: '^Job/.*: \.status\.failed is (null against 1|1 against 2|2 against 3)$'
  history: '"podReplacementPolicy":"Failed".*"fate":\{"exits":0\}.*"fate":"deleted"'
  reason: The deleted last pod of a Job that has succeeded counts as failed only if it ends before the Job controller sees it terminating.
- detail: '^Job/.*: \.status\.active is null against \d'
  history: '"finalizers":\["example\.com/hold"\].*\{"delete":\{"target":"Namespace/\{ns\}"'
  diverges: true
  reason: Kubernetes counts pods as active that it cannot create because their namespace is being deleted.
- detail: '^Job/[^:]*: Kontiki has fewer, 0 against 1|^Pod/.*: \.metadata\.finalizers is \["example\.com/hold"\] against '
  history: '"backoffLimitPerIndex":1.*\{"delete":\{"target":"Namespace/\{ns\}"'
  diverges: true
  reason: In a namespace that is being deleted, Kubernetes keeps an index's failed pod for a replacement that it cannot create.

# Without consequence.
- detail: '^CustomResourceDefinition/.*\.metadata\.deletionGracePeriodSeconds is 0 against null'
  reason: Kubernetes deletes a CRD by other code than other objects, which sets no grace period.
- detail: '^Namespace/\{ns\}-second: \.metadata\.deletionGracePeriodSeconds is null against 0'
  reason: Kubernetes sets a grace period only when an emptied namespace that a finalizer holds is deleted again.
- detail: '\.metadata\.ownerReferences is \[.* against \['
  history: '"example\.com/hold".*\{"delete":\{"target":"(Namespace/\{ns\}|CustomResourceDefinition/[^"]*)"[^\]]*\]\]\}$'
  diverges: true
  reason: In a namespace or CRD that is being emptied, a held object loses a deleted owner only if the collector is faster than its own deletion.
- detail: '^Pod/.*: \.status\.phase is "Running" against "Failed"'
  history: '^\{"family":"DaemonSet".*"DELETE\.pods".*"exits":1.*"(policy|webhook)":null'
  diverges: true
  reason: Kubernetes doubles a DaemonSet's back-off with each refused deletion of a failed pod, and so replaces it only much later.

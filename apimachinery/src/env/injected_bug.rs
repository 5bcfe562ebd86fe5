//! Injected bugs, which prove that the simulation's invariants detect violations.
//!
//! They are compiled only with the feature `injected-bugs`, which released builds do not have.

/// A bug that API server, controllers and scheduler can be given.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum InjectedBug {
    /// What a leader's components write is not bound to the leader's term.
    ActUnfenced,
    /// A controller looks again before it sees what it wrote.
    ForgetOwnWrites,
    /// A watch that goes on at a revision misses the first event after it.
    ResumeTooLate,
    /// A bookmark tells of a revision whose events were not told yet.
    BookmarkAhead,
    /// An update takes effect although the object is another by now than the one it was made from.
    OverwriteOthers,
    /// A new leader's controllers act by what they had heard, and not by what the last one did.
    ActByOldCaches,
    /// An update is refused, and done.
    RefuseWhatIsDone,
    /// A rolling update takes every pod that was asked for as one that serves.
    BelieveInPods,
    /// The scheduler binds a pod that it has just bound to another node, too, and the later of two bindings counts.
    BindAgain,
    /// A pod of a StatefulSet on a node that is silent is taken for dead.
    GiveUpNamedPods,
    /// The endpoints of a Service never become fewer.
    KeepPodsThatWent,
    /// The endpoints of a Service stay as they are while its pods are the same, whatever addresses these have.
    MissNewAddresses,
    /// A ReplicationController does not count the pods that have not started.
    IgnorePendingReplicas,
    /// A mirrored EndpointSlice is never updated.
    MirrorOnlyOnce,
    /// Pods that have not terminated count against the threshold of terminated pods.
    CollectLivePods,
    /// A CertificateSigningRequest is deleted while it waits for a decision.
    CleanPendingRequests,
    /// The scheduler binds a pod as soon as it has deleted its victims, which are still running.
    BindBeforeVictimsEnd,
    /// A new leader's scheduler does not wait to see what the last one bound.
    ScheduleByOldCaches,
    /// A new leader's autoscaler scales down without waiting for its stabilisation window.
    ForgetRecommendations,
    /// The binder reserves and binds a volume without checking that it is still the version that was free.
    BindByOldVolume,
    /// A volume for one node is attached to a second one as soon as it is being detached from the first.
    AttachBeforeDetached,
    /// A volume is detached from a node that still reports it in use.
    DetachWhileInUse,
    /// A version that is no longer served is listed as empty, and its 404 is taken as proof that an object is gone.
    TakeUnservedForEmpty,
    /// The garbage collector looks for the namespaced owner of a cluster-scoped object, and finds none without a namespace.
    SeekOwnerWithoutNamespace,
    /// A deletion applies although its object has changed since it was decided.
    DeleteAnyRevision,
    /// An owner that orphans its dependents goes as soon as the caches show none.
    OrphanByOldCaches,
}

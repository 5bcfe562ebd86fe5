//! Injected bugs, which prove that the simulation's checks can fail.
//!
//! They exist only with the feature `injected-bugs`, which no build for users has.

/// A bug that a member can be given.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum InjectedBug {
    /// The log says that entries are durable before they are flushed (etcd #14370).
    AcknowledgeBeforeFlush,
    /// A restarted member does not know whom it voted for.
    ForgetVote,
    /// A leader answers reads without asking whether it still leads (etcd #20418).
    ReadWithoutQuorum,
    /// A leader and the follower that asks it take themselves for a quorum, however many vote.
    TwoAreAQuorum,
    /// A linearizable read is answered from what this member happens to have.
    ReadWhatIsThere,
    /// A proposal whose outcome is unknown is proposed again as a new one (etcd #14890).
    ProposeAnew,
    /// A watch that starts in the past misses the first event (etcd #18089, #19179).
    ResumeTooLate,
    /// Commands that become ready together are applied in another order.
    ApplyOutOfOrder,
    /// Progress is told before the events it covers (etcd #15220).
    ProgressAheadOfEvents,
    /// What a deposed leader takes for an expired lease is revoked by its successor (etcd #15247).
    ExpireUnfenced,
    /// The log is purged before a snapshot file holds its entries.
    PurgeWithoutSnapshot,
}

impl InjectedBug {
    /// Those that random faults have to find. The others have stories of their own.
    pub const ALL: &[Self] = &[
        Self::AcknowledgeBeforeFlush,
        Self::ForgetVote,
        Self::ReadWithoutQuorum,
        Self::ReadWhatIsThere,
        Self::ProposeAnew,
        Self::ResumeTooLate,
        Self::ApplyOutOfOrder,
        Self::ProgressAheadOfEvents,
        Self::ExpireUnfenced,
    ];
}

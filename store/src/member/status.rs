//! The status of a member.

use std::time::Duration;

use openraft::rt::watch::WatchReceiver as _;

use crate::member::Inner;

/// The state of one member.
#[derive(Clone, Debug)]
pub struct Status {
    /// The version of this software.
    pub version: &'static str,
    /// The cluster.
    pub cluster_id: u64,
    /// The member.
    pub member_id: u64,
    /// The term it is in.
    pub term: u64,
    /// Who leads, if known.
    pub leader: Option<u64>,
    /// The last entry of its log.
    pub last_index: u64,
    /// The last entry it knows to be committed.
    pub committed_index: u64,
    /// The last entry it has applied.
    pub applied_index: u64,
    /// The revision its readers see.
    pub revision: i64,
    /// Bytes of keys and values, old versions included.
    pub state_bytes: u64,
    /// Bytes that the checkpoint takes on the disk.
    pub disk_bytes: u64,
    /// Bytes of log not purged.
    pub log_bytes: u64,
    /// The 99th percentile of the last flushes of the log.
    pub fsync_p99: Duration,
    /// How long the flush of the log that is under way has taken so far; zero when there is none.
    pub fsync_pending: Duration,
    /// It has no vote: it is new, or a spare.
    pub learner: bool,
    /// A change of the voters is under way: until it ends, both the old and the new ones must agree to everything.
    pub voters_changing: bool,
    /// Its state or history differs from the leader's, and nobody has told yet who is right: it serves no reads.
    pub corrupt: bool,
}

impl Inner {
    pub(crate) fn status(&self) -> Status {
        let leadership = *self.replica.leadership.borrow();
        let metrics = self.replica.raft.data_metrics();
        let (last_index, committed_index) = {
            let data = metrics.borrow_watched();
            let index = |id: Option<crate::raft::type_config::LogId>| id.map_or(0, |id| id.index);
            (index(data.last_log), index(data.local_committed))
        };
        let view = self.replica.state.view();
        Status {
            version: env!("CARGO_PKG_VERSION"),
            cluster_id: self.replica.config.cluster_id,
            member_id: self.replica.id(),
            term: leadership.term,
            leader: leadership.leader,
            last_index,
            committed_index,
            applied_index: self.replica.applied.last().index,
            revision: view.revision(),
            state_bytes: view.bytes(),
            disk_bytes: self.persistence.size_on_disk(),
            log_bytes: self.replica.wal.retained_bytes(),
            fsync_p99: self.replica.wal.fsync_p99(),
            fsync_pending: self.replica.wal.fsync_pending(),
            learner: !self.replica.is_voter(self.replica.id()),
            voters_changing: self.replica.voters_changing(),
            corrupt: self.replica.state.is_corrupt(),
        }
    }
}

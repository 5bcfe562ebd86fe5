//! Lets openraft install a snapshot only if it ends beyond the follower's log.
//!
//! openraft mishandles a snapshot whose last entry the follower already has, in three ways. It acknowledges the snapshot before that
//! entry is flushed. It moves the log's progress back, which stops later entries from being applied. And it may apply entries ahead
//! of the snapshot, which then replaces a newer state. Such a snapshot says only that the entry is committed, so it is passed on as
//! an append that says the same.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use openraft::{
    Snapshot,
    errors::RaftError,
    raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse},
};
use tokio::sync::Notify;

use crate::raft::{
    Raft,
    snapshot::Received,
    state_machine::SnapshotData,
    type_config::{SnapshotMeta, Types, Vote},
};

/// Why a snapshot was neither installed nor refused. The leader sends another one.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InstallError {
    #[error(transparent)]
    Raft(#[from] RaftError<Types>),
    #[error("the log changed while a snapshot arrived")]
    LogChanged,
}

/// Installs a follower's snapshots. Clones are the same installer.
#[derive(Clone, Default)]
pub(crate) struct Installer(Arc<Installs>);

#[derive(Default)]
struct Installs {
    running: AtomicUsize,
    ended: Notify,
}

/// Holds entries back until it is dropped. It travels with the snapshot, so it outlasts a call that is cancelled.
pub(crate) struct EntriesHeld(Arc<Installs>);

impl Drop for EntriesHeld {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Ordering::SeqCst);
        self.0.ended.notify_waiters();
    }
}

impl Installer {
    /// Passes an append on. Entries wait for a running install, since they could extend the log to the snapshot's end.
    pub(crate) async fn admit(self, request: AppendEntriesRequest<Types>) -> AppendEntriesRequest<Types> {
        while !request.entries.is_empty() && self.is_installing() {
            let ended = self.0.ended.notified();
            if self.is_installing() {
                ended.await;
            }
        }
        request
    }

    fn is_installing(&self) -> bool {
        self.0.running.load(Ordering::SeqCst) > 0
    }

    pub(crate) fn hold_entries(&self) -> EntriesHeld {
        self.0.running.fetch_add(1, Ordering::SeqCst);
        EntriesHeld(self.0.clone())
    }

    /// Returns once this member durably holds everything up to the snapshot's end, or knows of a later leader.
    pub(crate) async fn install(
        &self,
        raft: &Raft,
        vote: Vote,
        meta: SnapshotMeta,
        received: Received,
    ) -> Result<SnapshotResponse<Types>, InstallError> {
        let (held, end) = (self.hold_entries(), meta.last_log_id);
        let has_end = raft.with_raft_state(move |state| {
            end.is_none_or(|end| state.local_committed() >= Some(&end) || state.log_ids.get(end.index) == Some(end))
        });
        if !has_end.await.map_err(RaftError::Fatal)? {
            let snapshot = Snapshot { meta, snapshot: SnapshotData::Received(received, held) };
            return Ok(raft.install_full_snapshot(vote, snapshot).await.map_err(RaftError::Fatal)?);
        }
        drop((held, received));
        let commit = AppendEntriesRequest { vote, prev_log_id: end, entries: Vec::new(), leader_commit: end };
        match raft.append_entries(commit).await? {
            AppendEntriesResponse::Success => Ok(SnapshotResponse::new(vote)),
            AppendEntriesResponse::HigherVote(higher) => Ok(SnapshotResponse::new(higher)),
            AppendEntriesResponse::Conflict | AppendEntriesResponse::PartialSuccess(_) => Err(InstallError::LogChanged),
        }
    }
}

#[cfg(test)]
mod tests;

//! Detects a leader whose history contradicts this member's (docs/decisions/0135).
//!
//! Raft assumes that no disk forgets. A voter that returns from an older copy can help to elect a leader that lacks committed
//! entries, even in a term that has had a leader. openraft takes every entry up to its commit index for a match, and would apply the
//! new history on top of the old one.
//!
//! So each message of a leader is compared with the log first. A leader that contradicts it is refused for the rest of its term.
//! While that leader says that it has a quorum, this member serves nothing. If it keeps its quorum without this member, this member
//! leaves. A leader with the minority's history cannot: the others refuse it, and elect one of their own.

use std::{collections::BTreeMap, io};

use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use prost::Message as _;
use proto::{
    etcdserverpb::{TxnRequest, request_op::Request},
    raftpb::{Command, command::Body},
};
use tokio::time::Instant;

use super::replica::Replica;
use crate::{
    error::Error,
    raft::{
        fingerprints,
        snapshot::Received,
        state_machine::Applied,
        type_config::{LogId, Types, Vote},
    },
    state_machine::State,
    storage::wal::{EntryFingerprint, EntryKind},
};

/// A leader notices within so many election timeouts that it has lost its quorum. Its claim to have one lapses after as many.
const CLAIM_TIMEOUTS: u32 = 5;
/// A leader that claims a quorum for so many election timeouts has one without this member: 3 s on a LAN.
const PROOF_TIMEOUTS: u32 = 3 * CLAIM_TIMEOUTS;
const READ_BYTES_MAX: usize = 1 << 20;

/// The writes of a member that left because the leader's history contradicts its own. The cluster may lack any of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WritesInDoubt {
    /// Each key that was to be put or deleted, with the log index of its last write. A deleted range is listed by its first key.
    pub keys: BTreeMap<Bytes, u64>,
    /// Whether the log could be read from an entry that the leader has too. If not, other keys may be affected as well.
    pub is_complete: bool,
}

/// The leaders that have contradicted this member, by term and member ID.
#[derive(Default)]
pub(crate) struct Disputes(Mutex<BTreeMap<(u64, u64), Dispute>>);

struct Dispute {
    /// The last index at which both logs are known to agree.
    shared: Option<u64>,
    /// The first and the last time at which the leader said that it has a quorum, unless it has stopped saying so.
    claim: Option<(Instant, Instant)>,
}

fn leader_of(vote: Vote) -> (u64, u64) {
    (vote.leader_id.term, vote.leader_id.voted_for)
}

impl Replica {
    /// Refuses an append of a leader that contradicts this member. `has_quorum` is what the leader says of itself, if anything.
    pub(crate) fn check_append(
        &self,
        request: &AppendEntriesRequest<Types>,
        mut theirs: Vec<EntryFingerprint>,
        has_quorum: Option<bool>,
    ) -> Result<(), Error> {
        let end = self.wal.last().map_or(0, |last| last.index);
        theirs.extend([request.prev_log_id, request.leader_commit].into_iter().flatten().map(fingerprints::of_id));
        theirs.extend(request.entries.iter().take_while(|entry| entry.log_id.index <= end).map(fingerprints::of_entry));
        self.compare_logs(request.vote, request.leader_commit, &theirs);
        self.refuse_disputed(request.vote, has_quorum)
    }

    /// The same for a snapshot that ends at this entry, before it is received.
    pub(crate) fn check_snapshot_end(&self, vote: Vote, end: Option<LogId>) -> Result<(), Error> {
        self.compare_logs(vote, end, end.map(fingerprints::of_id).as_slice());
        self.refuse_disputed(vote, None)
    }

    /// The same for the contents of a snapshot. Installing it would destroy what may be the last copy of acknowledged writes.
    pub(crate) async fn check_snapshot(&self, vote: Vote, received: &Received) -> Result<(), Error> {
        let (ours, theirs) = (self.state.view(), received.state().clone());
        let differs = self.env.threads.run(move || cannot_lead_to(ours.state(), &theirs)).await;
        if differs.map_err(|error| Error::Internal(error.to_string()))? {
            self.dispute(vote, None);
        }
        self.refuse_disputed(vote, None)
    }

    fn compare_logs(&self, vote: Vote, committed: Option<LogId>, theirs: &[EntryFingerprint]) {
        // In this order: a term is logged before anything that was committed in it is applied.
        let (applied, own_vote) = (self.applied.last(), self.wal.vote());
        let (term, leader) = leader_of(vote);
        // A deposed leader may have entries that were rightly overwritten. Only what it calls committed binds it.
        let is_current = term >= own_vote.map_or(0, |own| own.term).max(applied.term);
        let binding = if is_current { Some(u64::MAX) } else { committed.map(|id| id.index) };
        let first = first_contradiction(|index| self.wal.entry_fingerprint(index), applied, theirs, binding);
        let is_second_leader = own_vote.is_some_and(|own| own.committed && own.term == term && own.node_id != leader);
        if first.is_some() || is_second_leader {
            let before = theirs.iter().filter(|entry| first.is_none_or(|first| entry.index < first));
            let shared = before.filter(|entry| self.wal.entry_fingerprint(entry.index) == Some(**entry));
            self.dispute(vote, shared.map(|entry| entry.index).max());
        }
    }

    fn dispute(&self, vote: Vote, shared: Option<u64>) {
        // The guard would hide an injected bug from the invariant that has to find it.
        if self.env.injected_bug.is_some_and(|bug| self.env.has(bug)) {
            return;
        }
        let (term, leader) = leader_of(vote);
        self.disputes.0.lock().entry((term, leader)).or_insert_with(|| {
            tracing::error!(
                leader = format!("{leader:016x}"),
                term,
                "refusing a leader whose history contradicts this member's: some member's disk was rolled back or cloned"
            );
            Dispute { shared, claim: None }
        });
    }

    fn refuse_disputed(&self, vote: Vote, has_quorum: Option<bool>) -> Result<(), Error> {
        let mut disputes = self.disputes.0.lock();
        let Some(dispute) = disputes.get_mut(&leader_of(vote)) else { return Ok(()) };
        if let Some(has_quorum) = has_quorum {
            let now = Instant::now();
            dispute.claim = has_quorum.then_some((dispute.claim.map_or(now, |(first, _)| first), now));
        }
        self.state.set_contradicted(disputes.values().any(|dispute| dispute.claim.is_some()));
        Err(Error::Corrupt)
    }

    /// Lets the claims of silent leaders lapse, and returns whether a leader has kept its quorum against this member.
    pub(crate) fn settle_disputes(&self) -> bool {
        let timeout = self.timing().election_max;
        let mut disputes = self.disputes.0.lock();
        for dispute in disputes.values_mut() {
            dispute.claim.take_if(|(_, last)| last.elapsed() > timeout * CLAIM_TIMEOUTS);
        }
        let claims = || disputes.values().filter_map(|dispute| dispute.claim);
        self.state.set_contradicted(claims().next().is_some());
        claims().any(|(first, last)| last - first > timeout * PROOF_TIMEOUTS)
    }

    /// What this member's log has beyond the part that it shares with a leader that contradicts it, if there is such a leader.
    pub(crate) async fn writes_in_doubt(&self) -> Option<WritesInDoubt> {
        let shared = self.disputes.0.lock().values().filter(|it| it.claim.is_some()).map(|it| it.shared).min()?;
        let mut writes = WritesInDoubt::default();
        match self.list_writes(shared.map_or(0, |index| index + 1), &mut writes).await {
            Ok(()) => writes.is_complete = self.wal.purged().map(|purged| purged.index) <= shared,
            Err(error) => tracing::error!(%error, "cannot read all of the writes in doubt from the log"),
        }
        Some(writes)
    }

    async fn list_writes(&self, mut from: u64, writes: &mut WritesInDoubt) -> io::Result<()> {
        loop {
            let entries = self.wal.read(from, u64::MAX, READ_BYTES_MAX).await?;
            let Some(last) = entries.last() else { return Ok(()) };
            from = last.index + 1;
            for entry in entries.into_iter().filter(|entry| entry.kind == EntryKind::Command) {
                // From a slice, so that a key does not keep its whole entry in memory.
                let keys = match Command::decode(&entry.data[..]).map_err(io::Error::other)?.body {
                    Some(Body::Put(put)) => vec![put.key],
                    Some(Body::DeleteRange(range)) => vec![range.key],
                    Some(Body::Txn(txn)) => written_keys(txn),
                    _ => Vec::new(),
                };
                writes.keys.extend(keys.into_iter().map(|key| (key, entry.index)));
            }
        }
    }
}

fn written_keys(txn: TxnRequest) -> Vec<Bytes> {
    let keys = txn.success.into_iter().chain(txn.failure).flat_map(|operation| match operation.request {
        Some(Request::RequestPut(put)) => vec![put.key],
        Some(Request::RequestDeleteRange(range)) => vec![range.key],
        Some(Request::RequestTxn(txn)) => written_keys(txn),
        Some(Request::RequestRange(_)) | None => Vec::new(),
    });
    keys.collect()
}

/// The lowest index at which a leader's entry cannot belong to this member's history. Up to the index `binding`, the leader's log
/// has to contain what is applied here.
fn first_contradiction(
    log: impl Fn(u64) -> Option<EntryFingerprint>,
    applied: Applied,
    theirs: &[EntryFingerprint],
    binding: Option<u64>,
) -> Option<u64> {
    // Just after a snapshot is installed, the log still has the entries that it replaces.
    let log_is_applied = log(applied.index).is_some_and(|own| own.term == applied.term);
    let contradicts = |entry: &&EntryFingerprint| match log(entry.index) {
        Some(own) if own.term == entry.term => own.fingerprint.zip(entry.fingerprint).is_some_and(|(a, b)| a != b),
        _ if Some(entry.index) > binding || applied == Applied::default() => false,
        // Terms never fall along a log.
        _ if entry.index > applied.index => entry.term < applied.term,
        own => entry.term > applied.term || own.is_some() && log_is_applied,
    };
    theirs.iter().filter(contradicts).map(|entry| entry.index).min()
}

/// Whether a later state shows that it did not grow out of an earlier one. Compaction can erase the evidence.
fn cannot_lead_to(earlier: &State, later: &State) -> bool {
    let Some(end) = earlier.position.filter(|end| Some(*end) <= later.position) else { return false };
    let (ours, theirs) = (&earlier.mvcc, &later.mvcc);
    let lacks_a_key = theirs.compacted <= ours.revision
        && ours.current.iter().any(|live| theirs.get_at(&live.0.kv.key, ours.revision) != Some(&live.0));
    // What has not changed since the earlier state must be the same in both.
    let mut old_keys = theirs.current.iter().map(|live| &live.0).filter(|live| live.kv.mod_revision <= ours.revision);
    let mut old_sessions = later.sessions.sessions.iter().filter(|session| session.used <= end.index);
    lacks_a_key
        || old_keys.any(|live| ours.get(&live.kv.key) != Some(live))
        || old_sessions
            .any(|session| earlier.sessions.sessions.get(session.id).is_none_or(|own| own.used != session.used))
}

#[cfg(test)]
mod tests;

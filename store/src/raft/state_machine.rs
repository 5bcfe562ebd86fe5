//! Adapts our state machine to openraft.
//!
//! A snapshot is a view, taken in O(1) and free to keep, together with the position and the membership it holds.

use std::{future::poll_fn, io, iter, sync::Arc, task::Poll};

use bytes::Bytes;
use futures_util::{FutureExt as _, Stream, StreamExt};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder, StoredMembership as Stored,
    alias::SnapshotOf,
    storage::{ApplyResponder, EntryResponder, RaftStateMachine},
};
use prost::Message;
use proto::raftpb::Command;

use super::{
    snapshot::{Received, SnapshotSource},
    type_config::{Answer, LogId, SnapshotMeta, StoredMembership, Types},
};
use crate::{
    env::{DeferredDrop, InjectedBug},
    raft::{applied::Progress, forward::Awaited},
    state_machine::{Position, StateMachine, View},
    storage::persistence::{Persistence, incoming::Transfer},
};

/// Entries applied before their answers go out and readers see them; as many as are at hand, never waited for.
const BATCH_ENTRIES_MAX: usize = 256;
/// Turns of the runtime that take a message to its socket: replication, the call's body, the connection, gathering.
const NOTICE_TURNS: usize = 4;

/// The last applied entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Applied {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

/// What travels when a member is too far behind for the log.
pub(crate) enum SnapshotData {
    Source(SnapshotSource),
    Received(Received),
}

/// The state machine as openraft drives it.
pub(crate) struct Machine {
    state: StateMachine,
    persistence: Arc<Persistence>,
    applied: Arc<Progress>,
    awaited: Awaited,
}

type Batch = Vec<(Position, Command, Option<ApplyResponder<Types>>)>;

impl Machine {
    pub(crate) fn new(state: StateMachine, persistence: Arc<Persistence>) -> Self {
        let applied = Arc::new(Progress::new(applied_of(&state.view())));
        Self { state, persistence, applied, awaited: Awaited::default() }
    }

    /// Tells the last applied entry, once readers see it.
    pub(crate) fn applied(&self) -> Arc<Progress> {
        self.applied.clone()
    }

    /// Is told what the commands gave that another member has put into the log.
    pub(crate) fn awaited(&self) -> Awaited {
        self.awaited.clone()
    }

    async fn apply_batch(&self, mut batch: Batch) -> io::Result<()> {
        if batch.is_empty() {
            return Ok(());
        }
        if self.persistence.env().has(InjectedBug::ApplyOutOfOrder)
            && let [first, second, ..] = batch.as_mut_slice()
        {
            std::mem::swap(&mut first.1, &mut second.1);
            std::mem::swap(&mut first.2, &mut second.2);
        }
        let is_brief = self.state.is_brief(batch.iter().map(|(_, command, _)| command));
        let (state, applied, awaited) = (self.state.clone(), self.applied(), self.awaited());
        let apply = move || {
            let responses = state.apply_all(batch.iter().map(|(position, command, _)| (*position, command)));
            let responses = responses.map_err(io::Error::other)?;
            // Before the answers: whoever gets one need not wait for what it has changed to be seen.
            applied.advance(applied_of(&state.view()));
            for ((_, command, responder), response) in batch.into_iter().zip(responses) {
                match responder {
                    Some(responder) => responder.send(Answer(response)),
                    None => awaited.answer(&command, response),
                }
            }
            Ok(())
        };
        // Heartbeats do not wait for what takes long; freeing an answer that nobody waits for may, too.
        if is_brief { apply() } else { self.persistence.env().threads.run(apply).await? }
    }

    async fn apply_chunk(&self, chunk: Vec<io::Result<EntryResponder<Types>>>) -> io::Result<()> {
        let mut batch = Batch::with_capacity(chunk.len());
        for item in chunk {
            let (entry, responder) = item?;
            let position = position(entry.log_id);
            let membership = match entry.payload {
                EntryPayload::Normal(payload) => {
                    let command = Command::decode(payload.0).map_err(|error| {
                        let what = format!("entry {} of the log cannot be decoded: {error}", position.index);
                        io::Error::new(io::ErrorKind::InvalidData, what)
                    })?;
                    batch.push((position, command, responder));
                    continue;
                }
                EntryPayload::Blank => None,
                EntryPayload::Membership(membership) => Some(encode(&Stored::new(Some(entry.log_id), membership))?),
            };
            self.apply_batch(std::mem::take(&mut batch)).await?;
            self.state.advance(position, membership);
            self.applied.advance(applied_of(&self.state.view()));
            if let Some(responder) = responder {
                responder.send(Answer::default());
            }
        }
        self.apply_batch(batch).await
    }
}

/// Lets the messages leave that tell of a commit, before the thread is busy with it: then all members apply at the same time, and
/// not the followers after the leader. Unlike `yield_now` this asks nothing of the kernel.
async fn let_notices_pass() {
    let mut turns = 0..NOTICE_TURNS;
    poll_fn(|context| match turns.next() {
        Some(_) => {
            context.waker().wake_by_ref();
            Poll::Pending
        }
        None => Poll::Ready(()),
    })
    .await;
}

fn applied_of(view: &View) -> Applied {
    view.position().map_or(Applied::default(), |Position { term, index }| Applied { term, index })
}

fn position(id: LogId) -> Position {
    Position { term: id.leader_id.term, index: id.index }
}

fn encode(membership: &StoredMembership) -> io::Result<Bytes> {
    Ok(serde_json::to_vec(membership)?.into())
}

/// What the view holds, in openraft's words.
pub(crate) fn meta(view: &View) -> io::Result<SnapshotMeta> {
    let last_membership = match view.membership() {
        bytes if bytes.is_empty() => StoredMembership::default(),
        bytes => serde_json::from_slice(bytes)?,
    };
    let last_log_id = view.position().map(|Position { term, index }| LogId::new_term_index(term, index));
    Ok(SnapshotMeta { last_log_id, last_membership })
}

type Snapshot = SnapshotOf<Types, SnapshotData>;

fn snapshot(view: View, persistence: &Persistence) -> io::Result<Snapshot> {
    Ok(Snapshot { meta: meta(&view)?, snapshot: SnapshotData::Source(persistence.source(view)) })
}

/// Writes the snapshot file, so that the log behind it can be purged.
pub(crate) struct Builder {
    view: DeferredDrop<View>,
    persistence: Arc<Persistence>,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        // For openraft a failure here would be the end. The view is a snapshot all the same, and no log goes before the file is
        // there.
        if let Err(error) = self.persistence.save(self.view.clone()).await {
            tracing::error!(%error, "a snapshot file could not be written; the log is not compacted");
        }
        snapshot(self.view.clone(), &self.persistence)
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let SnapshotMeta { last_log_id, last_membership } = meta(&self.state.view())?;
        Ok((last_log_id, last_membership))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let_notices_pass().await;
        let mut entries = entries.fuse();
        while let Some(first) = entries.next().await {
            // Not `ready_chunks`, which makes room for a whole batch each time: tens of kilobytes for a single entry.
            let at_hand = iter::from_fn(|| entries.next().now_or_never().flatten());
            let chunk = iter::once(first).chain(at_hand).take(BATCH_ENTRIES_MAX).collect();
            self.apply_chunk(chunk).await?;
            // There may be more at hand than heartbeats can wait for.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Builder> {
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let view = self.persistence.env().threads.defer_drop(self.state.view());
        Builder { view, persistence: self.persistence.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        match snapshot {
            SnapshotData::Received(received) => self.persistence.install(&self.state, received).await?,
            // Our own view, given back by openraft at start: it is what the state is already.
            SnapshotData::Source(source) if source.position() == self.state.view().position() => {}
            SnapshotData::Source(source) => {
                let blocks = super::snapshot::blocks(source, self.persistence.env().threads);
                let received = self.persistence.receive(Transfer::default(), 0, blocks, self.state.view()).await?;
                self.persistence.install(&self.state, received).await?;
            }
        }
        let found = self::meta(&self.state.view())?;
        if found.last_log_id != meta.last_log_id {
            let what = format!("the snapshot holds {:?} where {:?} was announced", found.last_log_id, meta.last_log_id);
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        self.applied.advance(applied_of(&self.state.view()));
        self.awaited.passed_over();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let view = self.state.view();
        if view.position().is_none() { Ok(None) } else { snapshot(view, &self.persistence).map(Some) }
    }
}

//! Forwards proposals to the leader.
//!
//! One stream to the member that leads, with any number of proposals on it; what is at hand at one moment is one message. The
//! leader only says when it refuses. What a command gave, this member finds when it applies it, which its client has to wait for
//! anyway (docs/decisions/0032).
//! Losing the stream loses no proposal: whoever waits learns that the outcome is unknown, and proposes the same request ID again.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures_util::StreamExt;
use parking_lot::Mutex;
use proto::raftpb::{Command, CommandResponse, ForwardRequest, ForwardedCommand, raft_client::RaftClient};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::Instrument as _;

use crate::{
    env::{Env, PeerChannel},
    raft::{batch::Attempt, peers},
    state_machine::session::RequestId,
};

/// Proposals handed to the stream and not yet taken by the connection.
const QUEUE_MAX: usize = 1024;
/// Proposals in one message. A message with so many of the largest requests would still be taken.
const COMMANDS_MAX: usize = 32;

/// A session, a sequence, and a number of its own: a client may ask again while its first request still waits.
type Key = (u64, u64, u64);

/// The forwarded commands that somebody waits to see applied. Clones are the same ones.
#[derive(Clone, Default)]
pub(crate) struct Awaited(Arc<Mutex<Waiters>>);

#[derive(Default)]
struct Waiters {
    count: u64,
    waiting: BTreeMap<Key, oneshot::Sender<Attempt>>,
}

/// Waits for one command, from the moment it is made until it is dropped.
struct Waiter<'a> {
    awaited: &'a Awaited,
    key: Key,
    attempt: oneshot::Receiver<Attempt>,
}

impl Awaited {
    fn wait(&self, request_id: RequestId) -> Waiter<'_> {
        let (done, attempt) = oneshot::channel();
        let mut waiters = self.0.lock();
        waiters.count += 1;
        let key = (request_id.session, request_id.sequence, waiters.count);
        waiters.waiting.insert(key, done);
        Waiter { awaited: self, key, attempt }
    }

    /// Hands what a command gave to those who wait for it. Readers must see it by now.
    pub(crate) fn answer(&self, command: &Command, response: CommandResponse) {
        let same_request = (command.session, command.sequence, 0)..=(command.session, command.sequence, u64::MAX);
        let mut waiters = self.0.lock();
        let mut waiting = waiters.waiting.extract_if(same_request, |_, _| true).map(|(_, done)| done);
        let (Some(first), others) = (waiting.next(), waiting.collect::<Vec<_>>()) else { return drop(waiters) };
        // An answer may be long: it is neither copied nor freed under the lock.
        drop(waiters);
        // Whoever gave up does not want to know.
        for other in others {
            drop(other.send(Attempt::Applied(response.clone())));
        }
        drop(first.send(Attempt::Applied(response)));
    }

    /// A snapshot has taken the place of entries, which may have been theirs: everybody has to ask again.
    pub(crate) fn passed_over(&self) {
        self.0.lock().waiting.clear();
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        if !self.attempt.is_terminated() {
            self.awaited.0.lock().waiting.remove(&self.key);
        }
    }
}

/// The stream to one leader.
struct Link {
    leader: u64,
    requests: mpsc::Sender<ForwardedCommand>,
    ended: CancellationToken,
}

/// Sends proposals to whoever leads.
pub(crate) struct Forwarder {
    env: Env,
    awaited: Awaited,
    link: Mutex<Option<Arc<Link>>>,
    tasks: TaskTracker,
    /// Streams run on it, whoever proposes first.
    runtime: Handle,
    shutdown: CancellationToken,
}

impl Forwarder {
    pub(crate) fn new(env: Env, awaited: Awaited, tasks: TaskTracker, shutdown: CancellationToken) -> Self {
        Self { env, awaited, link: Mutex::default(), tasks, runtime: Handle::current(), shutdown }
    }

    /// Returns when this member has applied the command, or the stream has ended. `client` is asked for when there is no stream.
    pub(crate) async fn propose(
        &self,
        leader: u64,
        client: impl FnOnce() -> Option<RaftClient<PeerChannel>>,
        request_id: RequestId,
        command: Bytes,
    ) -> Attempt {
        let Some(link) = self.link(leader, client) else { return Attempt::Refused };
        let mut waiter = self.awaited.wait(request_id);
        tokio::select! {
            biased;
            attempt = async {
                link.requests.send(ForwardedCommand { id: 0, command }).await.ok()?;
                (&mut waiter.attempt).await.ok()
            } => attempt.unwrap_or(Attempt::Unknown),
            () = link.ended.cancelled() => Attempt::Unknown,
        }
    }

    fn link(&self, leader: u64, client: impl FnOnce() -> Option<RaftClient<PeerChannel>>) -> Option<Arc<Link>> {
        let mut link = self.link.lock();
        if link.as_ref().is_none_or(|link| link.leader != leader || link.ended.is_cancelled()) {
            let (client, (requests, queue)) = (client()?, mpsc::channel(QUEUE_MAX));
            let ended = self.shutdown.child_token();
            *link = Some(Arc::new(Link { leader, requests, ended: ended.clone() }));
            let stream = self.env.part(async move {
                ended.run_until_cancelled(run(client, queue).instrument(peers::span(leader))).await;
                ended.cancel();
            });
            self.tasks.spawn_on(stream, &self.runtime);
        }
        link.clone()
    }
}

/// Until the stream breaks, or something on it is refused: who refuses one command does not lead, and is of no use to the others.
async fn run(mut client: RaftClient<PeerChannel>, queue: mpsc::Receiver<ForwardedCommand>) {
    let messages = ReceiverStream::new(queue).ready_chunks(COMMANDS_MAX);
    let messages = messages.map(|commands| ForwardRequest { commands, refusals_only: true });
    let ended = async {
        let mut answers = client.forward(messages).await?.into_inner();
        while answers.message().await?.is_some_and(|message| message.answers.iter().all(|answer| !answer.not_leader)) {}
        Ok::<(), tonic::Status>(())
    };
    if let Err(status) = ended.await {
        tracing::debug!(%status, "the stream to the leader broke");
    }
}

#[cfg(test)]
mod tests {
    use openraft::storage::RaftStateMachine as _;
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;
    use crate::{
        config::Owner,
        raft::state_machine::{Machine, SnapshotData, meta},
        state_machine::{Position, StateMachine},
        storage::persistence::Persistence,
    };

    fn request_id(sequence: u64) -> RequestId {
        RequestId { session: 7, sequence, acknowledged_below: 0 }
    }

    #[test]
    fn all_who_wait_for_a_request_id_are_answered_and_nobody_else() {
        let awaited = Awaited::default();
        let [mut first, mut again, mut other] = [1, 1, 2].map(|sequence| awaited.wait(request_id(sequence)));
        awaited.answer(&Command { session: 7, sequence: 1, ..Command::default() }, CommandResponse::default());
        for waiter in [&mut first, &mut again] {
            assert!(matches!(waiter.attempt.try_recv(), Ok(Attempt::Applied(_))));
        }
        assert!(matches!(other.attempt.try_recv(), Err(TryRecvError::Empty)));
        drop(other);
        assert!(awaited.0.lock().waiting.is_empty());
    }

    #[tokio::test]
    async fn who_waits_when_a_snapshot_comes_has_to_ask_again() {
        let (dir, owner) = (tempfile::tempdir().unwrap(), Owner { cluster_id: 1, member_id: 1 });
        let (state, persistence) = Persistence::open(Env::unreachable(), dir.path(), owner).unwrap();
        let ahead = StateMachine::new();
        ahead.advance(Position { term: 1, index: 9 }, None);
        let snapshot = SnapshotData::Source(persistence.source(ahead.view()));
        let mut machine = Machine::new(state, persistence.into());
        let awaited = machine.awaited();
        let mut waiter = awaited.wait(request_id(1));
        machine.install_snapshot(&meta(&ahead.view()).unwrap(), snapshot).await.unwrap();
        assert!(matches!(waiter.attempt.try_recv(), Err(TryRecvError::Closed)));
    }
}

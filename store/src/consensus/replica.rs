//! This member as a Raft replica: the write path and the barrier for linearizable reads.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use bytes::Bytes;
use openraft::{
    ReadPolicy,
    errors::{ForwardToLeader, LinearizableReadError, RaftError},
    rt::watch::WatchReceiver as _,
};
use prost::Message;
use proto::etcdserverpb::AlarmType;
use proto::raftpb::{
    Command, CommandResponse, ForwardRequest, ForwardResponse, ForwardedAnswer, ForwardedCommand, ReadIndexResponse,
    command, command_response, raft_client::RaftClient,
};
use tokio::{
    runtime::Handle,
    sync::{broadcast, watch},
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::Status;

use crate::{
    command::{Features, grows, validate},
    config::{Config, Timing},
    consensus::{
        deferred::Deferred,
        divergence::Disputes,
        election::Election,
        health::Health,
        leadership::Leadership,
        proposals::{Proposal, Proposals},
        read_index::{Confirmations, ReadIndexQueue, Witness},
        role_changes::RoleChange,
    },
    env::{Env, InjectedBug, PeerChannel, Traffic},
    error::Error,
    raft::{
        Raft,
        applied::Progress,
        batch::{Attempt, Batcher},
        forward::Forwarder,
        peers::{self, Peers},
        type_config::MemberInfo,
    },
    state_machine::{StateMachine, session::RequestId},
    storage::wal::Wal,
};

/// Between two attempts when nothing tells that the next one may succeed.
const RETRY: Duration = Duration::from_millis(5);
/// How long a question to the leader may take before it is asked again.
pub(super) const LEADER_ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// A longer answer is freed on another thread.
const BRIEF_ANSWER_BYTES_MAX: usize = 1 << 20;

/// The Raft instance of one member, with its log, its state machine and its connections.
pub(crate) struct Replica {
    pub(crate) config: Config,
    pub(crate) features: Features,
    pub(crate) env: Env,
    pub(crate) peers: Peers,
    pub(crate) wal: Wal,
    /// How long a flush took at start, before the log was written.
    pub(crate) first_flush: Duration,
    pub(crate) raft: Raft,
    pub(crate) state: StateMachine,
    pub(crate) applied: Arc<Progress>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) election: Arc<Election>,
    pub(crate) health: Health,
    pub(crate) proposals: Proposals,
    /// How often another member, or the same one again, was seen to lead.
    pub(crate) leader_changes: Arc<AtomicU64>,
    pub(crate) role_changes: broadcast::Sender<RoleChange>,
    pub(crate) batcher: Batcher,
    pub(crate) forwarder: Forwarder,
    pub(crate) reads: ReadIndexQueue,
    pub(crate) confirmations: Confirmations,
    pub(crate) deferred: Deferred,
    pub(crate) disputes: Disputes,
    pub(crate) tasks: TaskTracker,
    pub(crate) shutdown: CancellationToken,
    /// What the member's own tasks run on, whoever starts them.
    pub(crate) runtime: Handle,
}

impl Replica {
    pub(crate) fn id(&self) -> u64 {
        self.config.member_id
    }

    /// The leader, as far as this member knows.
    pub(crate) fn leader(&self) -> Option<u64> {
        self.leadership.borrow().leader
    }

    /// Whether this member takes itself for the leader.
    pub(crate) fn leads(&self) -> bool {
        self.leader() == Some(self.id())
    }

    /// Whether the member has a vote in the latest membership.
    pub(crate) fn is_voter(&self, id: u64) -> bool {
        self.raft.voter_ids().any(|voter| voter == id)
    }

    /// Whether the latest membership marks this member as a tie-breaker.
    pub(crate) fn is_tie_breaker(&self, id: u64) -> bool {
        let metrics = self.raft.server_metrics();
        let server = metrics.borrow_watched();
        server.membership_config.membership().get_node(&id).is_some_and(|info| info.tie_breaker)
    }

    /// The configured timing, adjusted to the measured latency.
    pub(crate) fn timing(&self) -> Timing {
        self.peers.latency.timing(self.config.timing)
    }

    /// How the members are called and reached, voters and learners alike.
    pub(crate) fn nodes(&self) -> BTreeMap<u64, MemberInfo> {
        let metrics = self.raft.server_metrics();
        let server = metrics.borrow_watched();
        server.membership_config.membership().nodes().map(|(id, info)| (*id, info.clone())).collect()
    }

    pub(crate) fn client(&self, id: u64, traffic: Traffic) -> Option<RaftClient<PeerChannel>> {
        self.peers
            .client(id, traffic)
            .inspect_err(|error| tracing::warn!(parent: &peers::span(id), %error, "cannot reach a member"))
            .ok()
    }

    pub(crate) fn own_info(&self) -> MemberInfo {
        let Config { name, peer_url, client_url, .. } = &self.config;
        let (peer_urls, client_urls) = (vec![peer_url.clone()], vec![client_url.clone()]);
        MemberInfo { name: name.clone(), peer_urls, client_urls, ..MemberInfo::default() }
            .at_feature_level(self.features.level)
    }

    /// Runs a task that ends with the store.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(task));
    }

    /// Not generic, so that tokio's task code is compiled once.
    fn spawn_boxed(&self, task: futures_util::future::BoxFuture<'static, ()>) {
        let shutdown = self.shutdown.clone();
        let task = self.env.part(async move {
            tokio::select! {
                biased;
                () = shutdown.cancelled() => {}
                () = task => {}
            }
        });
        self.tasks.spawn_on(task, &self.runtime);
    }

    /// Refuses what needs room where there is none.
    fn check_space(&self, body: &command::Body) -> Result<(), Error> {
        let alarm = || self.state.view().alarms().iter().any(|alarm| alarm.alarm() == AlarmType::Nospace);
        if grows(body) && alarm() { Err(Error::NoSpace) } else { Ok(()) }
    }

    /// Has a command applied once, wherever the leader is and however often it changes meanwhile.
    pub(crate) async fn propose(&self, body: command::Body, proposal: Proposal) -> Result<CommandResponse, Error> {
        // Answers come from this member's own state. The group's housekeeping goes on whatever that is like.
        let tells_of_keys =
            matches!(body, command::Body::Put(_) | command::Body::DeleteRange(_) | command::Body::Txn(_));
        if tells_of_keys {
            self.check_sound()?;
        }
        self.require_feature_level((self.features.needed_by)(&body)).await?;
        let is_repeated =
            proposal.request_id.is_some_and(|request_id| self.state.view().state().sessions.knows(request_id));
        if proposal.request_id.is_some_and(|request_id| !self.state.view().state().sessions.admits(request_id)) {
            return Err(Error::TooManyRequests);
        }
        let deadline = Instant::now() + proposal.timeout;
        let own = match tokio::time::timeout_at(deadline, self.proposals.next_request_id()).await {
            Ok(request_id) => request_id.ok_or(Error::Stopped)?,
            Err(_) => return Err(Error::TooManyRequests),
        };
        let given =
            RequestId { session: own.session, sequence: own.sequence, acknowledged_below: own.acknowledged_below };
        let request_id = proposal.request_id.unwrap_or(given);
        let bytes = self.encode(body, request_id, proposal.fence, is_repeated)?;
        let mut maybe_logged = false;
        let applied =
            tokio::time::timeout_at(deadline, self.propose_until_applied(request_id, bytes, &mut maybe_logged)).await;
        let response = match applied {
            Ok(applied) => applied?,
            Err(_) if maybe_logged => return Err(self.proposals.failed(Error::Timeout)),
            Err(_) => return Err(self.proposals.failed(Error::NoLeader)),
        };
        match response.body {
            // Found out meanwhile: what the others have made of the command is not known.
            _ if tells_of_keys && self.state.is_corrupt() => Err(self.proposals.failed(Error::Timeout)),
            Some(command_response::Body::Error(error)) => Err(match error.into() {
                // This client knows of no request IDs, but knows what to do about an outcome that is unknown.
                Error::AnswerForgotten if proposal.request_id.is_none() => self.proposals.failed(Error::Timeout),
                error => error,
            }),
            _ => Ok(response),
        }
    }

    /// The command for the log, if it may go there. The request is let go, and with it the buffer of its connection.
    fn encode(
        &self,
        body: command::Body,
        request_id: RequestId,
        fence: Option<u64>,
        is_repeated: bool,
    ) -> Result<Bytes, Error> {
        let RequestId { session, sequence, acknowledged_below } = request_id;
        let command = Command {
            session,
            sequence,
            feature_level: (self.features.needed_by)(&body),
            fence_term: fence,
            acknowledged_below,
            body: Some(body),
        };
        validate(&command)?;
        if let Some(body) = command.body.as_ref().filter(|_| !is_repeated) {
            self.check_space(body)?;
        }
        Ok(command.encode_to_vec().into())
    }

    /// Applied by this member, that is: a client sees its own write on the member it wrote to.
    async fn propose_until_applied(
        &self,
        mut request_id: RequestId,
        mut bytes: Bytes,
        maybe_logged: &mut bool,
    ) -> Result<CommandResponse, Error> {
        let mut leadership = self.leadership.clone();
        loop {
            let seen = *leadership.borrow_and_update();
            let attempt = match seen.leader {
                Some(leader) => {
                    *maybe_logged = true;
                    // A leader may be gone without a word, and its log stuck: the successor is asked at once.
                    tokio::select! {
                        biased;
                        attempt = self.propose_to(leader, request_id, bytes.clone()) => attempt,
                        _ = leadership.wait_for(|now| now.leader.is_some_and(|now| now != leader)) => Attempt::Unknown,
                    }
                }
                None => Attempt::Refused,
            };
            match attempt {
                Attempt::Applied(response) => return Ok(response),
                Attempt::Stopped => return Err(Error::Stopped),
                Attempt::Unknown if self.env.has(InjectedBug::ProposeAnew) => {
                    request_id.session = self.env.identifier();
                    bytes = with_session(&bytes, request_id.session);
                }
                Attempt::Unknown | Attempt::Refused => {}
            }
            self.wait_for_change(&mut leadership).await?;
        }
    }

    /// Until another leader is known, or a moment has passed.
    pub(crate) async fn wait_for_change(&self, leadership: &mut watch::Receiver<Leadership>) -> Result<(), Error> {
        tokio::select! {
            biased;
            () = self.shutdown.cancelled() => Err(Error::Stopped),
            waited = tokio::time::timeout(RETRY, leadership.changed()) => match waited {
                // Consensus has ended, and with it whoever would tell: trying again at once would never stop.
                Ok(Err(_)) => Err(Error::Stopped),
                Ok(Ok(())) | Err(_) => Ok(()),
            },
        }
    }

    async fn propose_to(&self, leader: u64, request_id: RequestId, bytes: Bytes) -> Attempt {
        if leader == self.id() {
            self.batcher.propose(bytes).await.await.unwrap_or(Attempt::Stopped)
        } else {
            self.forwarder.propose(leader, || self.client(leader, Traffic::Bulk), request_id, bytes).await
        }
    }

    /// Another member's proposals, for this one as the leader.
    pub(crate) async fn propose_forwarded(&self, request: ForwardRequest) -> Result<ForwardResponse, Status> {
        let mut attempts = Vec::with_capacity(request.commands.len());
        for ForwardedCommand { id, command } in request.commands {
            // A copy: what is applied lives long, and must not keep the whole message in memory.
            attempts.push((id, self.batcher.propose(Bytes::copy_from_slice(&command)).await));
        }
        let mut answers = Vec::new();
        for (id, attempt) in attempts {
            match attempt.await.unwrap_or(Attempt::Stopped) {
                // The member finds the result in its own state.
                Attempt::Applied(response) => {
                    if response.encoded_len() > BRIEF_ANSWER_BYTES_MAX {
                        drop(self.env.threads.defer_drop(response));
                    }
                }
                // The member asks again with the same request ID, so not knowing the outcome does no harm.
                Attempt::Refused | Attempt::Unknown => {
                    let leader = self.leader().unwrap_or_default();
                    answers.push(ForwardedAnswer { id, not_leader: true, leader });
                }
                Attempt::Stopped => return Err(Error::Stopped.into()),
            }
        }
        Ok(ForwardResponse { answers })
    }

    pub(crate) async fn wait_applied(&self, index: u64) {
        self.applied.wait(index).await;
    }

    /// A commit index that a quorum confirmed after this call began, if this member leads.
    pub(crate) async fn leader_read_index(&self) -> Result<ReadIndexResponse, Error> {
        if self.env.has(InjectedBug::ReadWithoutQuorum) {
            let not_leader = !self.leads();
            return Ok(ReadIndexResponse {
                index: self.state.view().position().map_or(0, |at| at.index),
                not_leader,
                ..Default::default()
            });
        }
        let raft = self.raft.clone();
        self.confirmations.ask(move || Box::pin(confirm(raft))).await
    }

    /// The same for a member that asks in this term, which may save the heartbeats.
    pub(crate) async fn read_index_for(&self, witness: Witness) -> Result<ReadIndexResponse, Error> {
        match witness.read_index(self).await {
            Some(index) => Ok(ReadIndexResponse { index, ..ReadIndexResponse::default() }),
            None => self.leader_read_index().await,
        }
    }

    /// This member's term. The log knows of one before the member has told anybody anything in it; `leadership` may not.
    pub(crate) fn logged_term(&self) -> u64 {
        self.wal.vote().map_or(0, |vote| vote.term)
    }

    /// Refuses to show a state that differs from the leader's.
    pub(crate) fn check_sound(&self) -> Result<(), Error> {
        if self.state.is_corrupt() { Err(Error::Corrupt) } else { Ok(()) }
    }

    /// After it, the local view holds every write acknowledged before the call.
    pub(crate) async fn read_barrier(&self, timeout: Duration) -> Result<(), Error> {
        self.check_sound()?;
        if self.env.has(InjectedBug::ReadWhatIsThere) {
            return Ok(());
        }
        let wait = async { self.reads.wait().await };
        match tokio::time::timeout(timeout, wait).await {
            Ok(result) => result.and_then(|()| self.check_sound()),
            Err(_) if self.leader().is_none() => Err(Error::NoLeader),
            Err(_) => Err(Error::Timeout),
        }
    }
}

/// The command as one that nobody has seen before.
fn with_session(command: &Bytes, session: u64) -> Bytes {
    Command { session, ..Command::decode(command.clone()).unwrap_or_default() }.encode_to_vec().into()
}

/// Asks a quorum whether this member leads.
async fn confirm(raft: Raft) -> Result<ReadIndexResponse, Error> {
    match raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
        Ok(linearizer) => {
            let index = linearizer.read_log_id().log_id().index;
            Ok(ReadIndexResponse { index, ..ReadIndexResponse::default() })
        }
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(ForwardToLeader { leader_id, .. }))) => {
            Ok(ReadIndexResponse { not_leader: true, leader: leader_id.unwrap_or_default(), index: 0 })
        }
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Err(Error::NoLeader),
        Err(RaftError::Fatal(_)) => Err(Error::Stopped),
    }
}

//! The gRPC service for peers: Raft messages, forwarded proposals, ReadIndex and membership requests.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt as _, future, stream};
use openraft::{
    Snapshot,
    raft::{AppendEntriesRequest, TransferLeaderRequest},
};
use parking_lot::Mutex;
use prost::Message as _;
use proto::raftpb::{
    DeferRequest, ForwardRequest, ForwardResponse, Frame, HashCheck, KeepAliveRequest, KeepAliveResponse,
    ReadIndexRequest, ReadIndexResponse, SnapshotChunk, raft_server,
};
use serde::{Serialize, de::DeserializeOwned};
use tonic::{Request, Response, Status, Streaming};
use tracing::Instrument as _;

use crate::{
    consensus::{deferred::Flush, read_index::Witness, replica::Replica},
    env::Subject,
    error::Error,
    member::Inner,
    raft::{
        codec::{self, VoteMessage},
        fingerprints, log_storage,
        network::{CallKind, SnapshotHeader},
        peers,
        state_machine::SnapshotData,
        type_config::{Types, Vote},
    },
    transport::{Replies, Reply},
};

/// Messages with one member's proposals under way at once; more wait in the stream.
const FORWARDED_MAX: usize = 256;

/// A disk is taken to hang when a flush has lasted so long. The limit grows with the measured latency.
const FLUSH_HANGS: Duration = Duration::from_millis(500);
/// The pause between two looks at a disk that hangs.
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// The service of one member.
pub(crate) struct Server {
    pub(crate) store: Arc<Inner>,
}

impl Server {
    async fn answer_call(&self, sender: u64, Frame { kind, body }: Frame) -> Result<Frame, Status> {
        let Inner { replica, persistence, .. } = &*self.store;
        let raft = &replica.raft;
        let answer = match CallKind::from_number(kind) {
            Some(CallKind::Vote) => {
                let question: VoteMessage = decode(&body)?;
                check_speaker(&question.vote, sender)?;
                let own = log_storage::vote(&replica.wal);
                let answer = raft.vote(question.into_request(own)).await.map_err(unavailable)?;
                if answer.vote_granted {
                    replica.election.voted();
                    replica.peers.quorum.voted();
                }
                encode(&answer)?
            }
            Some(CallKind::PreVote) => {
                let question: VoteMessage = decode(&body)?;
                check_speaker(&question.vote, sender)?;
                if replica.shuns(sender) {
                    return Err(unavailable("the candidate is impaired"));
                }
                // A candidate with a longer log refuses this member, so there is no vote to split.
                let is_ahead = question.last_log_id.map(|id| id.index) > replica.wal.last().map(|last| last.index);
                if replica.election.has_just_stood_first() && !is_ahead {
                    return Err(unavailable("this member stands for election itself"));
                }
                encode(&raft.pre_vote(question.into_request(None)).await.map_err(unavailable)?)?
            }
            Some(CallKind::TransferLeader) => {
                let question: TransferLeaderRequest<Types> = decode(&body)?;
                check_speaker(question.from_leader(), sender)?;
                if *question.to_node_id() == replica.id() {
                    replica.accepts_leadership()?;
                }
                // It waits for this member's disk, for as long as the member's clock allows.
                let clock = replica.peers.latency.clock.clone();
                let answer = clock.scope(raft.handle_transfer_leader(question)).await;
                encode(&answer.map_err(unavailable)?)?
            }
            Some(CallKind::Hello) => {
                replica.peers.hear(sender, std::str::from_utf8(&body).map_err(invalid)?);
                // Who probes is there, and need not wait for the next attempt to reach it.
                raft.trigger().reset_backoff([sender]).await.map_err(unavailable)?;
                Bytes::new()
            }
            Some(CallKind::Probe) if body.is_empty() => encode(&replica.probe_response())?,
            Some(CallKind::Probe) => body,
            Some(CallKind::HashCheck) => {
                let question = HashCheck::decode(body).map_err(invalid)?;
                replica.state.noted_at(question.index).encode_to_vec().into()
            }
            Some(CallKind::SnapshotProgress) => {
                let question: SnapshotHeader = decode(&body)?;
                encode(&persistence.pieces_received(question.transfer()).await)?
            }
            Some(CallKind::FeatureLevel) => encode(&replica.features.level)?,
            Some(CallKind::Defer) => {
                let DeferRequest { term, puts } = DeferRequest::decode(body).map_err(invalid)?;
                let kept = replica.keep_deferred(Some(Witness { id: sender, term }), &puts).await;
                kept.unwrap_or_default().encode_to_vec().into()
            }
            Some(CallKind::FlushDeferred) => {
                replica.write_deferred(Flush::of(&body)).await?;
                Bytes::new()
            }
            Some(CallKind::Append | CallKind::Commit | CallKind::AppendWithoutQuorum) | None => {
                return Err(Status::unimplemented(format!("this member does not know calls of kind {kind}")));
            }
        };
        Ok(Frame { kind, body: answer })
    }

    async fn receive_snapshot(&self, sender: u64, mut chunks: Streaming<SnapshotChunk>) -> Result<Frame, Status> {
        let Some(first) = chunks.message().await? else { return Err(invalid("a snapshot without a header")) };
        let header: SnapshotHeader = decode(&first.data)?;
        check_speaker(&header.vote, sender)?;
        self.store.replica.check_snapshot_end(header.vote, header.meta.last_log_id)?;
        let blocks = chunks.map(|chunk| chunk.map(|chunk| chunk.data).map_err(io::Error::other));
        let received =
            self.store.persistence.receive(header.transfer(), header.first, blocks, self.store.replica.state.view());
        let received = received.await.map_err(|error| {
            tracing::warn!(%error, "a snapshot was not received completely");
            Status::data_loss(error.to_string())
        })?;
        self.store.replica.check_snapshot(header.vote, &received).await?;
        let snapshot = Snapshot { meta: header.meta, snapshot: SnapshotData::Received(received) };
        let answer = self.store.replica.raft.install_full_snapshot(header.vote, snapshot);
        let answer = answer.await.map_err(unavailable)?;
        Ok(Frame { kind: 0, body: encode(&answer)? })
    }
}

/// The member a request comes from, as its certificate says.
pub(super) fn sender<T>(request: &Request<T>) -> Result<u64, Status> {
    match request.extensions().get::<Subject>() {
        Some(Subject::Member(id)) => Ok(*id),
        _ => Err(Status::permission_denied("only members may make this call")),
    }
}

/// A member speaks for itself alone.
fn check_speaker(vote: &Vote, sender: u64) -> Result<(), Status> {
    if vote.leader_id.voted_for == sender {
        return Ok(());
    }
    Err(Status::permission_denied(format!("member {sender:016x} speaks for {:016x}", vote.leader_id.voted_for)))
}

fn unavailable(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

fn invalid(error: impl std::fmt::Display) -> Status {
    Status::invalid_argument(error.to_string())
}

fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Status> {
    serde_json::from_slice(body).map_err(invalid)
}

fn encode<T: Serialize>(answer: &T) -> Result<Bytes, Status> {
    serde_json::to_vec(answer).map(Bytes::from).map_err(|error| Status::internal(error.to_string()))
}

fn decode_append(frame: Result<Frame, Status>, sender: u64) -> Result<AppendEntriesRequest<Types>, Status> {
    let request = codec::decode_append(frame?.body).map_err(invalid)?;
    check_speaker(&request.vote, sender)?;
    Ok(request)
}

/// Holds back a response to the leader while this member's disk hangs.
///
/// openraft answers a heartbeat without the disk. The leader would count a member that can store nothing as alive, and never
/// replace it.
async fn unless_disk_hangs<T>(replica: Weak<Replica>, response: T) -> T {
    let hangs = |replica: Arc<Replica>| replica.wal.fsync_pending() > replica.peers.latency.at_least(FLUSH_HANGS);
    while replica.upgrade().is_some_and(hangs) {
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    response
}

#[tonic::async_trait]
impl raft_server::Raft for Server {
    type AppendStream = Replies<Frame>;
    type ForwardStream = Replies<ForwardResponse>;

    async fn append(&self, request: Request<Streaming<Frame>>) -> Reply<Replies<Frame>> {
        let sender = sender(&request)?;
        let replica = Arc::downgrade(&self.store.replica);
        let mut fingerprints =
            fingerprints::of_call(&request).ok_or_else(|| invalid("the fingerprints of the log cannot be read"))?;
        // Of the requests under way, in their order: whether the sender waits to hear that they were accepted.
        let waited_for = Arc::<Mutex<VecDeque<bool>>>::default();
        let asked = waited_for.clone();
        let refusal = Arc::<Mutex<Option<Status>>>::default();
        let refused = refusal.clone();
        let span = peers::span(sender);
        // A frame that is broken or refused ends the input; what came before it is answered.
        let input = request.into_inner().scan((), move |(), frame| {
            let _entered = span.enter();
            let kind = frame.as_ref().map_or(0, |frame| frame.kind);
            let is_notice = kind == CallKind::Commit as u32;
            let has_quorum = (!is_notice).then_some(kind != CallKind::AppendWithoutQuorum as u32);
            let request = decode_append(frame, sender).and_then(|request| {
                let replica = replica.upgrade().ok_or(Error::Stopped)?;
                let checked = replica.check_append(&request, std::mem::take(&mut fingerprints), has_quorum);
                checked.inspect_err(|error| *refused.lock() = Some(unavailable(error)))?;
                replica.election.heard(request.vote);
                if let Some(has_quorum) = has_quorum {
                    replica.peers.quorum.hear_leader(request.vote.leader_id.term, has_quorum);
                }
                asked.lock().push_back(!is_notice);
                Ok(request)
            });
            future::ready(request.inspect_err(|status| tracing::debug!(%status, "a stream of entries ended")).ok())
        });
        let answers = self.store.replica.raft.stream_append(input).filter_map(move |answer| {
            let is_waited_for = waited_for.lock().pop_front().unwrap_or(true);
            future::ready(match answer {
                Ok(Ok(_)) if !is_waited_for => None,
                Ok(answer) => Some(Ok(Frame { kind: CallKind::Append as u32, body: codec::encode_answer(&answer) })),
                Err(fatal) => Some(Err(unavailable(fatal))),
            })
        });
        let replica = Arc::downgrade(&self.store.replica);
        let answers = answers.then(move |answer| unless_disk_hangs(replica.clone(), answer));
        // After an error, the leader pauses before it tries again.
        let refusal = stream::iter(std::iter::from_fn(move || refusal.lock().take().map(Err)));
        Ok(Response::new(Box::pin(answers.chain(refusal))))
    }

    async fn call(&self, request: Request<Frame>) -> Reply<Frame> {
        let sender = sender(&request)?;
        self.answer_call(sender, request.into_inner()).instrument(peers::span(sender)).await.map(Response::new)
    }

    async fn install_snapshot(&self, request: Request<Streaming<SnapshotChunk>>) -> Reply<Frame> {
        let sender = sender(&request)?;
        self.receive_snapshot(sender, request.into_inner()).instrument(peers::span(sender)).await.map(Response::new)
    }

    async fn forward(&self, request: Request<Streaming<ForwardRequest>>) -> Reply<Replies<ForwardResponse>> {
        let sender = sender(&request)?;
        let store = self.store.clone();
        let answers = request
            .into_inner()
            .map(move |request| {
                store.replica.peers.asks(sender);
                let store = store.clone();
                async move { store.replica.propose_forwarded(request?).await }
            })
            .buffered(FORWARDED_MAX)
            .try_filter(|message| future::ready(!message.answers.is_empty()));
        Ok(Response::new(Box::pin(answers)))
    }

    async fn read_index(&self, request: Request<ReadIndexRequest>) -> Reply<ReadIndexResponse> {
        let witness = Witness { id: sender(&request)?, term: request.into_inner().term };
        self.store.replica.peers.asks(witness.id);
        Ok(Response::new(self.store.replica.read_index_for(witness).await?))
    }

    async fn keep_alive(&self, request: Request<KeepAliveRequest>) -> Reply<KeepAliveResponse> {
        sender(&request)?;
        Ok(Response::new(self.store.cluster.lessor.leader_keep_alive(request.into_inner().id).await?))
    }

    async fn manage(&self, request: Request<Frame>) -> Reply<Frame> {
        let span = peers::span(sender(&request)?);
        let Frame { kind, body } = request.into_inner();
        let answer = self.store.cluster.leader_manage(decode(&body)?).instrument(span).await;
        Ok(Response::new(Frame { kind, body: encode(&answer)? }))
    }
}

//! Calls to other members on behalf of openraft.
//!
//! A follower gets one bidirectional stream: many append requests are on their way at once, answers come back in their order.

use std::{future::Future, io, pin::Pin, time::Duration};

use futures_util::{FutureExt, Stream, StreamExt, stream};
use openraft::{
    AnyError, RaftNetworkFactory,
    alias::{SnapshotOf, VoteOf},
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption},
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
        VoteRequest, VoteResponse,
    },
};
use proto::raftpb::{Frame, SnapshotChunk, raft_client::RaftClient};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tonic::{Request, Streaming};
use tracing::Instrument as _;

use super::{
    codec::{self, VoteMessage},
    commit_delay::Follower,
    fingerprints,
    heartbeat::Heartbeats,
    snapshot::{SnapshotSource, blocks},
    state_machine::SnapshotData,
    type_config::{MemberInfo, SnapshotMeta, Types, Vote},
};
use crate::{
    env::{PeerChannel, Threads, Traffic},
    raft::{
        peers::{self, Peers},
        quorum::Quorum,
    },
    storage::{
        persistence::incoming::{KEPT_FOR, Transfer},
        wal::Wal,
    },
};

/// For a heartbeat. Like all timeouts here, it grows with the measured latency.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(500);
/// For a vote, a leadership transfer or the opening of a stream. Entries and snapshots have no limit: a connection that stalls ends.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Between attempts to reach a member that is not there.
const BACKOFF_MS: [u64; 5] = [10, 20, 50, 100, 200];

/// What a frame of `Call` holds. The numbers are on the wire: keep them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub(crate) enum CallKind {
    Vote = 1,
    PreVote = 2,
    TransferLeader = 3,
    /// An append on a stream.
    Append = 4,
    /// Answered at once, by nothing: it makes a connection, so that later calls find one. It may hold the sender's peer URL.
    Hello = 5,
    /// An append without entries on a stream: it tells how far the log is committed, and is answered only when refused.
    Commit = 6,
    /// What the member noted at a hash check.
    HashCheck = 7,
    /// How many pieces of a snapshot have arrived.
    SnapshotProgress = 8,
    /// An append on a stream, from a leader that has lost its quorum.
    AppendWithoutQuorum = 9,
    /// The feature level of the member's program.
    FeatureLevel = 10,
    /// Puts for the leader to keep in memory.
    Defer = 11,
    /// Has the leader write the deferred put of the key in the frame; all of them if there is no key.
    FlushDeferred = 12,
    /// Measures the round trip. The response has the member's flush times and health report, or else repeats the frame's body.
    Probe = 20,
}

impl CallKind {
    pub(crate) fn from_number(number: u32) -> Option<Self> {
        [
            Self::Vote,
            Self::PreVote,
            Self::TransferLeader,
            Self::Append,
            Self::Hello,
            Self::Commit,
            Self::HashCheck,
            Self::SnapshotProgress,
            Self::AppendWithoutQuorum,
            Self::FeatureLevel,
            Self::Defer,
            Self::FlushDeferred,
            Self::Probe,
        ]
        .into_iter()
        .find(|kind| *kind as u32 == number)
    }

    /// The kind of an append on a stream that is to be answered.
    fn of_append(request: &AppendEntriesRequest<Types>, quorum: &Quorum) -> Self {
        if quorum.is_lost_in(request.vote.leader_id.term) { Self::AppendWithoutQuorum } else { Self::Append }
    }
}

/// The first chunk of a snapshot.
#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotHeader {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    /// The number of the piece that follows. It is 0 unless the member has said that it has those before.
    #[serde(default)]
    pub(crate) first: u64,
}

impl SnapshotHeader {
    pub(crate) fn transfer(&self) -> Transfer {
        Transfer { term: self.vote.leader_id.term, index: self.meta.last_log_id.map_or(0, |id| id.index) }
    }
}

/// The outcome of a call to another member.
type RpcResult<T> = Result<T, RPCError<Types>>;

pub(super) fn unreachable(error: impl std::error::Error + 'static) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(&error))
}

pub(super) fn broken(error: impl std::error::Error + 'static) -> RPCError<Types> {
    RPCError::Network(NetworkError::new(&error))
}

/// Makes the connections openraft asks for.
pub(crate) struct Network {
    peers: Peers,
    wal: Wal,
    threads: Threads,
}

impl Network {
    pub(crate) fn new(peers: Peers, wal: Wal, threads: Threads) -> Self {
        Self { peers, wal, threads }
    }

    fn peer(&self, id: u64, info: &MemberInfo, traffic: Traffic) -> Peer {
        self.peers.learn(id, info);
        Peer { id, traffic, peers: self.peers.clone(), wal: self.wal.clone(), threads: self.threads, heartbeats: None }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, id: u64, info: &MemberInfo) -> Peer {
        self.peer(id, info, Traffic::Bulk)
    }

    async fn new_heartbeat_client(&mut self, id: u64, info: &MemberInfo) -> Peer {
        self.peer(id, info, Traffic::Control)
    }
}

/// One member, as openraft calls it.
pub(crate) struct Peer {
    id: u64,
    traffic: Traffic,
    /// Asked for every call: a member's address may change.
    peers: Peers,
    wal: Wal,
    threads: Threads,
    /// Boxed, like the calls: openraft has room for peers in the future of each of its commands, and copies that.
    heartbeats: Option<Box<Heartbeats>>,
}

impl Peer {
    fn client(&self) -> RpcResult<RaftClient<PeerChannel>> {
        self.peers.client(self.id, self.traffic).map_err(unreachable)
    }

    async fn ask<Q: Serialize, A: DeserializeOwned>(
        &self,
        kind: CallKind,
        question: &Q,
        option: &RPCOption,
    ) -> RpcResult<A> {
        let body = serde_json::to_vec(question).map_err(broken)?;
        let mut request = Request::new(Frame { kind: kind as u32, body: body.into() });
        let limit = self.peers.latency.at_least(CALL_TIMEOUT).max(option.hard_ttl());
        request.set_timeout(limit);

        let answer = Box::pin(tokio::time::timeout(limit, self.client()?.call(request))).await;
        let answer = answer.map_err(unreachable)?.map_err(unreachable)?;
        serde_json::from_slice(&answer.into_inner().body).map_err(broken)
    }

    /// openraft hands in one heartbeat at a time, each as a stream of its own.
    async fn heartbeat<'s, S>(
        &'s mut self,
        mut input: S,
        interval: Duration,
    ) -> RpcResult<BoxStream<'s, RpcResult<AppendResult<Types>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        let Some(request) = input.next().await else { return Ok(Box::pin(stream::empty())) };
        // Taken out: one that is given up on the way, or fails, is not used again, since its next answer would be to this.
        let mut exchange = match self.heartbeats.take() {
            Some(exchange) => exchange,
            None => {
                let opening = fingerprints::call(&self.wal, &request).map_err(broken)?;
                Box::new(Heartbeats::new(self.client()?, opening))
            }
        };
        let body = codec::encode_append(&request).map_err(broken)?;
        let answer = exchange.send(|| CallKind::of_append(&request, &self.peers.quorum), body, interval);
        let answer = tokio::time::timeout(self.peers.latency.at_least(HEARTBEAT_TIMEOUT), answer).await;
        let answer = answer.map_err(unreachable)??;
        if answer.is_ok() {
            self.heartbeats = Some(exchange);
        }
        Ok(Box::pin(stream::once(std::future::ready(Ok(answer)))))
    }

    /// Goes on where a connection broke, as long as each attempt gets further. openraft would begin again with a newer
    /// state, and never come to an end where a connection lasts less long than a snapshot takes.
    async fn send_snapshot(
        &self,
        mut header: SnapshotHeader,
        source: SnapshotSource,
    ) -> RpcResult<SnapshotResponse<Types>> {
        loop {
            let error = match self.send_pieces(&header, source.again_after(header.first)).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            match tokio::time::timeout(KEPT_FOR, self.pieces_received(&header)).await {
                Ok(Some(pieces)) if pieces > header.first => header.first = pieces,
                _ => return Err(error),
            }
            tracing::info!(pieces = header.first, %error, "resuming an interrupted snapshot transfer");
        }
    }

    /// Asks until the member answers; `None` when it is no member any more.
    async fn pieces_received(&self, header: &SnapshotHeader) -> Option<u64> {
        let question = Frame { kind: CallKind::SnapshotProgress as u32, body: serde_json::to_vec(header).ok()?.into() };
        for pause in pauses() {
            match tokio::time::timeout(CALL_TIMEOUT, self.client().ok()?.call(question.clone())).await {
                Ok(Ok(answer)) => return serde_json::from_slice(&answer.into_inner().body).ok(),
                Ok(Err(_)) | Err(_) => tokio::time::sleep(pause).await,
            }
        }
        None
    }

    async fn send_pieces(&self, header: &SnapshotHeader, source: SnapshotSource) -> RpcResult<SnapshotResponse<Types>> {
        let header = serde_json::to_vec(header).map_err(broken)?;
        let (failure, failed) = tokio::sync::oneshot::channel();
        let mut failure = Some(failure);
        let blocks = blocks(source, self.threads).scan((), move |(), block| {
            // A block that cannot be produced ends the stream early; the receiver misses the trailer.
            let block = block.map(|data| SnapshotChunk { data });
            std::future::ready(block.map_err(|error| failure.take().map(|failure| failure.send(error))).ok())
        });
        let chunks = stream::once(std::future::ready(SnapshotChunk { data: header.into() })).chain(blocks);
        let answer = self.client()?.install_snapshot(chunks).await;
        if let Some(Ok(error)) = failed.now_or_never() {
            return Err(broken(error));
        }
        let answer = answer.map_err(unreachable)?.into_inner();
        serde_json::from_slice(&answer.body).map_err(broken)
    }
}

/// The answers of one stream, until the first that ends it.
fn answers(stream: Streaming<Frame>, follower: Follower) -> impl Stream<Item = RpcResult<AppendResult<Types>>> {
    stream::unfold(Some((stream, follower)), async |state| {
        let (mut stream, follower) = state?;
        let frame = stream.message().await.transpose()?.map_err(unreachable);
        let answer = frame.and_then(|frame| codec::decode_answer(frame.body).map_err(broken));
        let Ok(Ok(matched)) = answer else { return Some((answer, None)) };
        follower.acknowledges(matched);
        Some((answer, Some((stream, follower))))
    })
}

impl NetStreamAppend<Types> for Peer {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<AppendResult<Types>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        if self.traffic == Traffic::Control {
            // openraft gives the heartbeat interval as the time limit.
            return Box::pin(self.heartbeat(input, option.hard_ttl()));
        }
        Box::pin(async move {
            let mut input = self.peers.latency.clock.clone().scope_stream(input).peekable();
            let Some(first) = Pin::new(&mut input).peek().await else {
                return Ok(Box::pin(stream::empty()) as BoxStream<'s, _>);
            };
            let opening = fingerprints::call(&self.wal, first).map_err(broken)?;
            let follower = Follower::new(self.id, self.peers.clone());
            let input = follower.clone().thin_out(input);
            let quorum = self.peers.quorum.clone();
            let span = peers::span(self.id);
            let frames = input.enumerate().scan((), move |(), (at, request)| {
                // The first request of a stream may be its only one, and then openraft waits for the answer.
                let is_notice = at > 0 && request.entries.is_empty();
                let kind = if is_notice { CallKind::Commit } else { CallKind::of_append(&request, &quorum) };
                let frame = codec::encode_append(&request).map(|body| Frame { kind: kind as u32, body });
                let frame = frame.inspect_err(|error| tracing::error!(parent: &span, %error, "cannot encode entries"));
                std::future::ready(frame.ok())
            });
            let mut client = self.client()?;
            let frames = opening.map(|()| frames);
            let opened = tokio::time::timeout(self.peers.latency.at_least(CALL_TIMEOUT), client.append(frames)).await;
            let stream = opened.map_err(unreachable)?.map_err(unreachable)?;
            Ok(Box::pin(answers(stream.into_inner(), follower)) as BoxStream<'s, _>)
        })
    }
}

impl NetVote<Types> for Peer {
    async fn vote(&mut self, request: VoteRequest<Types>, option: RPCOption) -> RpcResult<VoteResponse<Types>> {
        self.ask(CallKind::Vote, &VoteMessage::from(request), &option).await
    }

    async fn pre_vote(&mut self, request: VoteRequest<Types>, option: RPCOption) -> RpcResult<VoteResponse<Types>> {
        self.ask(CallKind::PreVote, &VoteMessage::from(request), &option).await
    }
}

impl NetTransferLeader<Types> for Peer {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<Types>> {
        self.peers.transfers.begun(request.from_leader().leader_id.term, *request.to_node_id());
        self.ask(CallKind::TransferLeader, &request, &option).await
    }
}

impl NetSnapshot<Types> for Peer {
    type SnapshotData = SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let SnapshotData::Source(source) = snapshot.snapshot else {
            let error = io::Error::other("a received snapshot is not forwarded");
            return Err(StreamingError::Network(NetworkError::new(&error)));
        };
        let header = SnapshotHeader { vote, meta: snapshot.meta, first: 0 };
        let send = self.send_snapshot(header, source).instrument(peers::span(self.id));
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = Box::pin(send) => sent.map_err(|error| match error {
                RPCError::Unreachable(error) => StreamingError::Unreachable(error),
                error => StreamingError::Network(NetworkError::new(&AnyError::error(error))),
            }),
        }
    }
}

impl NetBackoff<Types> for Peer {
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(pauses()))
    }
}

/// Between attempts, without end.
fn pauses() -> impl Iterator<Item = Duration> + Send + 'static {
    let last = BACKOFF_MS[BACKOFF_MS.len() - 1];
    BACKOFF_MS.into_iter().chain(std::iter::repeat(last)).map(Duration::from_millis)
}

//! How a member gets one read index: a follower asks the leader for it, and the leader asks one follower for its term.

use std::{collections::BTreeMap, time::Duration};

use openraft::rt::watch::WatchReceiver as _;
use proto::raftpb::{Empty, ReadIndexRequest, ReadIndexResponse, Term, reads_client::ReadsClient};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use super::{exchange::Exchange, witness::Witness};
use crate::{
    consensus::replica::{LEADER_ANSWER_TIMEOUT, Replica},
    env::{InjectedBug, PeerChannel, Traffic},
};

/// So long after two round trips to its witness, the leader sends heartbeats to all followers.
const WITNESS_DELAY_MAX: Duration = Duration::from_millis(5);
/// A member that lacks the streams may have been upgraded after this time.
const TRY_STREAMS_AGAIN: Duration = Duration::from_secs(10);

/// The streams of one member.
#[derive(Default)]
pub(super) struct ReadIndexStreams {
    to_leader: Option<Exchange<ReadIndexRequest, ReadIndexResponse>>,
    to_witness: Option<Exchange<Empty, Term>>,
    /// Counts the witnesses that failed or were slow; it chooses the next one.
    turn: usize,
    /// When members said that they do not know the streams.
    without_streams: BTreeMap<u64, Instant>,
}

impl ReadIndexStreams {
    /// One attempt, here or at the leader.
    pub(super) async fn read_index(&mut self, replica: &Replica, leader: u64) -> Option<u64> {
        if leader == replica.id() {
            return self.as_leader(replica).await;
        }
        match timeout(replica.peers.latency.at_least(LEADER_ANSWER_TIMEOUT), self.ask_leader(replica, leader)).await {
            Ok(Some(response)) => (!response.not_leader).then_some(response.index),
            Ok(None) => Box::pin(replica.try_read_index(leader)).await,
            Err(_) => None,
        }
    }

    /// `None` if there is no stream.
    async fn ask_leader(&mut self, replica: &Replica, leader: u64) -> Option<ReadIndexResponse> {
        let exchange = match self.to_leader.take().filter(|exchange| exchange.member == leader) {
            Some(exchange) => exchange,
            None => {
                let mut client = self.client(replica, leader)?;
                Exchange::new(leader, |requests| async move { client.indexes(requests).await })
            }
        };
        let asked = exchange.ask(ReadIndexRequest { term: replica.logged_term() }).await;
        let (response, exchange) = asked.inspect_err(|status| self.note(leader, status)).ok()?;
        self.to_leader = Some(exchange);
        Some(response)
    }

    async fn as_leader(&mut self, replica: &Replica) -> Option<u64> {
        let by_heartbeats = || Box::pin(replica.try_read_index(replica.id()));
        let Some(witness) = self.witness(replica) else { return by_heartbeats().await };
        let delay = replica.peers.latency.round_trip(witness).unwrap_or_default() * 2 + WITNESS_DELAY_MAX;
        let late = async {
            sleep(delay).await;
            by_heartbeats().await
        };
        let (index, failed) = tokio::select! {
            biased;
            index = self.ask_witness(replica, witness) => match index {
                Some(index) => return Some(index),
                None => (None, true),
            },
            index = late => (index, false),
        };
        self.turn = self.turn.wrapping_add(1);
        if failed { by_heartbeats().await } else { index }
    }

    /// A follower that is a quorum with this member, if one is enough.
    fn witness(&self, replica: &Replica) -> Option<u64> {
        if replica.env.has(InjectedBug::ReadWithoutQuorum) {
            return None;
        }
        let metrics = replica.raft.server_metrics();
        let server = metrics.borrow_watched();
        let [voters] = &server.membership_config.membership().get_joint_config()[..] else { return None };
        let followers = voters.len().checked_sub(1).filter(|followers| matches!(followers, 1 | 2))?;
        voters.iter().copied().filter(|voter| *voter != replica.id()).nth(self.turn % followers)
    }

    async fn ask_witness(&mut self, replica: &Replica, id: u64) -> Option<u64> {
        let exchange = match self.to_witness.take().filter(|exchange| exchange.member == id) {
            Some(exchange) => exchange,
            None => {
                let mut client = self.client(replica, id)?;
                Exchange::new(id, |requests| async move { client.terms(requests).await })
            }
        };
        let (Term { term }, exchange) =
            exchange.ask(Empty {}).await.inspect_err(|status| self.note(id, status)).ok()?;
        self.to_witness = Some(exchange);
        Witness { id, term }.read_index(replica).await
    }

    fn client(&mut self, replica: &Replica, id: u64) -> Option<ReadsClient<PeerChannel>> {
        self.without_streams.retain(|_, said| said.elapsed() < TRY_STREAMS_AGAIN);
        if self.without_streams.contains_key(&id) {
            return None;
        }
        replica.peers.channel(id, Traffic::Control).ok().map(ReadsClient::new)
    }

    fn note(&mut self, id: u64, failure: &Status) {
        if failure.code() == Code::Unimplemented {
            self.without_streams.insert(id, Instant::now());
        }
    }
}

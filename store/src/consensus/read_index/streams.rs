//! How a member gets one read index: a follower asks the leader for it, and the leader asks one follower for its term.

use std::time::Duration;

use openraft::rt::watch::WatchReceiver as _;
use proto::raftpb::{Empty, ReadIndexRequest, ReadIndexResponse, Term, reads_client::ReadsClient};
use tokio::time::{sleep, timeout};

use super::{exchange::Exchange, witness::Witness};
use crate::{
    consensus::replica::{LEADER_ANSWER_TIMEOUT, Replica},
    env::{InjectedBug, PeerChannel, Traffic},
};

/// So long after two round trips to its witness, the leader sends heartbeats to all followers.
const WITNESS_DELAY_MAX: Duration = Duration::from_millis(5);

/// The streams of one member.
#[derive(Default)]
pub(super) struct ReadIndexStreams {
    to_leader: Option<Exchange<ReadIndexRequest, ReadIndexResponse>>,
    to_witness: Option<Exchange<Empty, Term>>,
    /// Counts the witnesses that failed or were slow; it chooses the next one.
    turn: usize,
}

impl ReadIndexStreams {
    /// One attempt, here or at the leader.
    pub(super) async fn read_index(&mut self, replica: &Replica, leader: u64) -> Option<u64> {
        if leader == replica.id() {
            return self.as_leader(replica).await;
        }
        let limit = replica.peers.latency.at_least(LEADER_ANSWER_TIMEOUT);
        let response = timeout(limit, self.ask_leader(replica, leader)).await.ok()??;
        (!response.not_leader).then_some(response.index)
    }

    async fn ask_leader(&mut self, replica: &Replica, leader: u64) -> Option<ReadIndexResponse> {
        let exchange = match self.to_leader.take().filter(|exchange| exchange.member == leader) {
            Some(exchange) => exchange,
            None => {
                let mut client = client(replica, leader)?;
                Exchange::new(leader, |requests| async move { client.indexes(requests).await })
            }
        };
        let asked = exchange.ask(ReadIndexRequest { term: replica.logged_term() }).await;
        let (response, exchange) = asked.ok()?;
        self.to_leader = Some(exchange);
        Some(response)
    }

    async fn as_leader(&mut self, replica: &Replica) -> Option<u64> {
        let by_heartbeats = || Box::pin(index_by_heartbeats(replica));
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
                let mut client = client(replica, id)?;
                Exchange::new(id, |requests| async move { client.terms(requests).await })
            }
        };
        let (Term { term }, exchange) = exchange.ask(Empty {}).await.ok()?;
        self.to_witness = Some(exchange);
        Witness { id, term }.read_index(replica).await
    }
}

fn client(replica: &Replica, id: u64) -> Option<ReadsClient<PeerChannel>> {
    replica.peers.channel(id, Traffic::Control).ok().map(ReadsClient::new)
}

async fn index_by_heartbeats(replica: &Replica) -> Option<u64> {
    let response = replica.leader_read_index().await.ok()?;
    (!response.not_leader).then_some(response.index)
}

//! Lease renewal. Only the leader tracks when leases expire; other members forward renewals to it.

use std::{sync::Arc, time::Duration};

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use proto::raftpb::{KeepAliveRequest, KeepAliveResponse};
use tokio::time::Instant;

use super::replica::{LEADER_ANSWER_TIMEOUT, Replica};
use crate::{env::Traffic, error::Error, state_machine::lease::LeaseClock};

/// Renews leases, and holds their deadlines on the leader.
pub(crate) struct Lessor {
    replica: Arc<Replica>,
    /// Set while this member acts as the leader.
    pub(crate) leases: Mutex<Option<LeaseClock>>,
}

impl Lessor {
    pub(crate) fn new(replica: Arc<Replica>) -> Self {
        Self { replica, leases: Mutex::new(None) }
    }

    /// Renews a lease, if this member leads, and a quorum agrees that it does.
    pub(crate) async fn leader_keep_alive(&self, id: i64) -> Result<KeepAliveResponse, Error> {
        let not_leader =
            |leader: Option<u64>| KeepAliveResponse { not_leader: true, leader: leader.unwrap_or_default(), ttl: 0 };
        let confirmed = self.replica.leader_read_index().await?;
        if confirmed.not_leader {
            return Ok(not_leader(Some(confirmed.leader)));
        }
        self.replica.wait_applied(confirmed.index).await;
        let now = Instant::now();
        let Some(mut clock) = self.lease_clock(now) else { return Ok(not_leader(None)) };
        Ok(KeepAliveResponse { ttl: clock.renew(id, now).unwrap_or(0), ..KeepAliveResponse::default() })
    }

    /// The clock of the present term, with all that is applied by now; `None` unless this member leads.
    pub(crate) fn lease_clock(&self, now: Instant) -> Option<MappedMutexGuard<'_, LeaseClock>> {
        let term = self.replica.wal.vote()?.term;
        let clock =
            MutexGuard::try_map(self.leases.lock(), |clock| clock.as_mut().filter(|clock| clock.term() == term));
        let mut clock = clock.ok()?;
        clock.observe(&self.replica.state.view(), now);
        Some(clock)
    }

    /// Renews a lease through the leader. Its time to live, or `None` when there is no such lease.
    pub(crate) async fn keep_alive(&self, id: i64, timeout: Duration) -> Result<Option<i64>, Error> {
        let attempts = async {
            let mut leadership = self.replica.leadership.clone();
            loop {
                let leader = leadership.borrow_and_update().leader;
                let answer = match leader {
                    Some(leader) if leader == self.replica.id() => self.leader_keep_alive(id).await.ok(),
                    Some(leader) => self.ask_keep_alive(leader, id).await,
                    None => None,
                };
                if let Some(answer) = answer.filter(|answer| !answer.not_leader) {
                    return Ok((answer.ttl > 0).then_some(answer.ttl));
                }
                self.replica.wait_for_change(&mut leadership).await?;
            }
        };
        tokio::time::timeout(timeout, attempts).await.unwrap_or(Err(Error::Timeout))
    }

    async fn ask_keep_alive(&self, leader: u64, id: i64) -> Option<KeepAliveResponse> {
        let mut client = self.replica.client(leader, Traffic::Control)?;
        let limit = self.replica.peers.latency.at_least(LEADER_ANSWER_TIMEOUT);
        let answer = tokio::time::timeout(limit, client.keep_alive(KeepAliveRequest { id })).await;
        Some(answer.ok()?.ok()?.into_inner())
    }
}

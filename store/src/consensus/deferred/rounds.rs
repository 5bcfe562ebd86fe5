//! Brings a member's deferred puts to the leader, many in one call.

use std::{sync::Weak, time::Duration};

use prost::Message as _;
use proto::raftpb::{DeferRequest, DeferResponse, DeferredPut, Frame};
use tokio::{
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};
use tonic::Code;

use super::table::fits;
use crate::{
    consensus::{proposals::TIMEOUT, replica::Replica},
    env::Traffic,
    error::Error,
    raft::network::CallKind,
};

/// Puts that wait for a call; more wait for room.
const QUEUE_MAX: usize = 4096;
/// Puts in one call.
const CALL_MAX: usize = 1024;
/// Between two calls, so that each carries many puts when there are many.
const PACE: Duration = Duration::from_millis(10);

/// A put, and who waits to hear whether it is kept, and how far the log was committed then.
pub(super) type Waiter = (DeferredPut, oneshot::Sender<(bool, u64)>);

/// The receiving end of the queue.
pub(crate) struct Rounds(mpsc::Receiver<Waiter>);

pub(super) fn queue() -> (mpsc::Sender<Waiter>, Rounds) {
    let (queue, rounds) = mpsc::channel(QUEUE_MAX);
    (queue, Rounds(rounds))
}

impl Replica {
    /// See [`crate::Store::put_deferred`].
    pub(crate) async fn defer(&self, put: DeferredPut) -> Result<bool, Error> {
        if !fits(&put) {
            return Ok(false);
        }
        let (done, kept) = oneshot::channel();
        let kept = async {
            self.deferred.queue.send((put, done)).await.ok()?;
            let (kept, index) = kept.await.ok()?;
            // As after any write: a member that has stopped applying, and so misses a revocation, must not keep its client alive.
            self.wait_applied(index).await;
            Some(kept)
        };
        match timeout(TIMEOUT, kept).await {
            Ok(kept) => kept.ok_or(Error::Stopped),
            Err(_) if self.leadership.borrow().leader.is_none() => Err(Error::NoLeader),
            Err(_) => Err(Error::Timeout),
        }
    }
}

impl Rounds {
    /// Calls, as long as the store lives.
    pub(crate) async fn run(mut self, replica: Weak<Replica>) {
        let mut waiters: Vec<Waiter> = Vec::new();
        while self.0.recv_many(&mut waiters, CALL_MAX).await > 0 {
            let Some(replica) = replica.upgrade() else { return };
            let DeferResponse { kept, index } = until_answered(&replica, &mut waiters).await;
            drop(replica);
            for ((_, done), kept) in waiters.drain(..).zip(kept) {
                // Whoever gave up does not want to know.
                done.send((kept, index)).ok();
            }
            // A full call has left others waiting.
            if self.0.len() < CALL_MAX {
                sleep(PACE).await;
            }
        }
    }
}

/// Asks until a leader responds, or nobody waits any more.
async fn until_answered(replica: &Replica, waiters: &mut Vec<Waiter>) -> DeferResponse {
    let mut leadership = replica.leadership.clone();
    loop {
        waiters.retain(|(_, done)| !done.is_closed());
        if waiters.is_empty() {
            return DeferResponse::default();
        }
        let leader = leadership.borrow_and_update().leader;
        if let Some(leader) = leader {
            let puts = waiters.iter().map(|(put, _)| put.clone()).collect();
            let response = tokio::select! {
                biased;
                response = timeout(TIMEOUT, ask(replica, leader, puts)) => response.ok().flatten(),
                _ = leadership.wait_for(|now| now.leader.is_some_and(|now| now != leader)) => None,
            };
            if let Some(response) = response.filter(|response| response.kept.len() == waiters.len()) {
                return response;
            }
        }
        if replica.wait_for_change(&mut leadership).await.is_err() {
            return DeferResponse::default();
        }
    }
}

async fn ask(replica: &Replica, leader: u64, puts: Vec<DeferredPut>) -> Option<DeferResponse> {
    if leader == replica.id() {
        return replica.keep_deferred(None, &puts).await;
    }
    let count = puts.len();
    let body = DeferRequest { term: replica.logged_term(), puts }.encode_to_vec().into();
    match replica.client(leader, Traffic::Bulk)?.call(Frame { kind: CallKind::Defer as u32, body }).await {
        Ok(response) => DeferResponse::decode(response.into_inner().body).ok(),
        // A leader that does not know the call keeps nothing.
        Err(status) => {
            (status.code() == Code::Unimplemented).then(|| DeferResponse { kept: vec![false; count], index: 0 })
        }
    }
}

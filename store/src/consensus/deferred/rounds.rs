//! Brings a member's deferred puts to the leader, many in one call.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use prost::Message as _;
use proto::raftpb::{DeferRequest, DeferResponse, DeferredPut, Frame};
use tokio::{
    sync::{Notify, mpsc, oneshot},
    time::{Instant, sleep_until, timeout},
};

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
/// The shortest time between two calls.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// A call costs more than several requests, so the puts that come within this time after it share the next one.
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// So many waiting puts end the pause. Each holds a seat in the API server, so the pause must not let many more gather.
const BATCH: usize = 16;

/// A put, and who waits to hear whether it is kept, and how far the log was committed then.
type Waiter = (DeferredPut, oneshot::Sender<(bool, u64)>);

/// The sending end of the queue.
pub(super) struct Queue {
    waiters: mpsc::Sender<Waiter>,
    has_batch: Arc<Notify>,
}

/// The receiving end of the queue.
pub(crate) struct Rounds {
    waiters: mpsc::Receiver<Waiter>,
    has_batch: Arc<Notify>,
}

pub(super) fn queue() -> (Queue, Rounds) {
    let (sender, receiver) = mpsc::channel(QUEUE_MAX);
    let has_batch = Arc::new(Notify::new());
    (Queue { waiters: sender, has_batch: has_batch.clone() }, Rounds { waiters: receiver, has_batch })
}

impl Queue {
    /// Returns `None` if the store has stopped.
    async fn push(&self, waiter: Waiter) -> Option<()> {
        self.waiters.send(waiter).await.ok()?;
        if QUEUE_MAX - self.waiters.capacity() >= BATCH {
            self.has_batch.notify_one();
        }
        Some(())
    }
}

impl Replica {
    /// See [`crate::Store::put_deferred`].
    pub(crate) async fn defer(&self, put: DeferredPut) -> Result<bool, Error> {
        if !fits(&put) {
            return Ok(false);
        }
        let (done, kept) = oneshot::channel();
        let kept = async {
            self.deferred.queue.push((put, done)).await?;
            let (kept, index) = kept.await.ok()?;
            // As after any write: a member that has stopped applying, and so misses a revocation, must not keep its client alive.
            self.wait_applied(index).await;
            Some(kept)
        };
        match timeout(TIMEOUT, kept).await {
            Ok(kept) => kept.ok_or(Error::Stopped),
            Err(_) if self.leader().is_none() => Err(Error::NoLeader),
            Err(_) => Err(Error::Timeout),
        }
    }
}

impl Rounds {
    /// Calls, as long as the store lives.
    pub(crate) async fn run(mut self, replica: Weak<Replica>) {
        let mut waiters: Vec<Waiter> = Vec::new();
        while self.waiters.recv_many(&mut waiters, CALL_MAX).await > 0 {
            let Some(replica) = replica.upgrade() else { return };
            let DeferResponse { kept, index } = until_answered(&replica, &mut waiters).await;
            drop(replica);
            for ((_, done), kept) in waiters.drain(..).zip(kept) {
                // Whoever gave up does not want to know.
                done.send((kept, index)).ok();
            }
            self.pause().await;
        }
    }

    /// Lets puts gather after a call.
    async fn pause(&mut self) {
        // A full call has left others waiting.
        if self.waiters.len() >= CALL_MAX {
            return;
        }

        let began = Instant::now();
        let batch = async {
            while self.waiters.len() < BATCH {
                self.has_batch.notified().await;
            }
        };
        if timeout(PAUSE_MAX, batch).await.is_ok() {
            sleep_until(began + PAUSE_MIN).await;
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
    let body = DeferRequest { term: replica.logged_term(), puts }.encode_to_vec().into();
    let request = Frame { kind: CallKind::Defer as u32, body };
    let response = replica.client(leader, Traffic::Bulk)?.call(request).await.ok()?;
    DeferResponse::decode(response.into_inner().body).ok()
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_lasts_until_a_batch_has_gathered_or_its_time_is_over() {
        let ms = Duration::from_millis;
        let (queue, mut rounds) = queue();
        for (puts, after, expected) in [
            (BATCH, ms(50), ms(50)),
            (BATCH * 2, ms(1), PAUSE_MIN),
            (BATCH - 1, ms(1), PAUSE_MAX),
            (0, ms(1), PAUSE_MAX),
        ] {
            let began = Instant::now();
            let arrive = async {
                sleep(after).await;
                for _ in 0..puts {
                    queue.push((DeferredPut::default(), oneshot::channel().0)).await.unwrap();
                }
            };
            tokio::join!(rounds.pause(), arrive);
            assert_eq!(began.elapsed(), expected, "{puts} puts");
            while rounds.waiters.try_recv().is_ok() {}
        }
    }
}

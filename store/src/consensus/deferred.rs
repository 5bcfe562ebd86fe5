//! Deferred puts: values that are replaced every few seconds, and that the leader keeps in memory until somebody needs them
//! (docs/decisions/0089).
//!
//! A put is acknowledged after a quorum has confirmed the leader, as a read is. So every later leader was elected after the put
//! began, and may take the start of its own term for the time of all the puts that it has not heard of.

use std::{
    sync::{
        Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::try_join_all;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use proto::raftpb::{DeferResponse, DeferredPut, Frame, command};
use tokio::time::{Instant, sleep, timeout};

use super::{proposals::Proposal, read_index::Witness, replica::Replica};
use crate::{env::Traffic, error::Error, raft::network::CallKind};

mod rounds;
mod table;

pub(crate) use rounds::Rounds;
pub(crate) use table::Flush;
use table::Table;

/// How often the leader looks for values that are due.
const TICK: Duration = Duration::from_secs(2);
/// All values are written after so many ticks: a minute.
const TICKS_PER_FLUSH: u64 = 30;
/// How long a member waits for the leader to write them.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// The deferred puts of one member.
pub(crate) struct Deferred {
    queue: rounds::Queue,
    /// Of the last term in which this member led.
    table: Mutex<Option<Table>>,
    /// Held while values are written, since each write starts from the revisions that the last one has left. It holds the number of
    /// the last write of all values that succeeded.
    writing: tokio::sync::Mutex<u64>,
    /// How many writes have begun.
    begun: AtomicU64,
}

pub(crate) fn queue() -> (Deferred, Rounds) {
    let (queue, rounds) = rounds::queue();
    (
        Deferred { queue, table: Mutex::default(), writing: tokio::sync::Mutex::default(), begun: AtomicU64::new(0) },
        rounds,
    )
}

impl Replica {
    /// The table of the present term; `None` unless this member leads.
    fn deferred_table(&self) -> Option<MappedMutexGuard<'_, Table>> {
        let leadership = *self.leadership.borrow();
        let leads = leadership.acting && leadership.term == self.logged_term();
        let mut table = self.deferred.table.lock();
        // A caller that was held up since it read the term must not drop the table of a later one.
        table.take_if(|table| table.term() < leadership.term);
        if leads && table.is_none() {
            *table = Some(Table::new(leadership.term, Instant::now()));
        }
        MutexGuard::try_map(table, |table| table.as_mut().filter(|table| leads && table.term() == leadership.term)).ok()
    }

    /// Keeps puts that began before this call, and tells for each whether it did. `None` unless a quorum agrees that this member leads.
    pub(crate) async fn keep_deferred(&self, witness: Option<Witness>, puts: &[DeferredPut]) -> Option<DeferResponse> {
        let confirmed = match witness {
            Some(witness) => self.read_index_for(witness).await,
            None => self.leader_read_index().await,
        };
        let index = confirmed.ok().filter(|confirmed| !confirmed.not_leader)?.index;
        self.wait_applied(index).await;
        let mut table = self.deferred_table()?;
        let (view, now) = (self.state.view(), Instant::now());
        Some(DeferResponse { kept: puts.iter().map(|put| table.keep(&view, put, now)).collect(), index })
    }

    /// See [`crate::Store::last_deferred`].
    pub(crate) fn last_deferred(&self, key: &[u8], stored: Instant) -> Instant {
        self.deferred_table().map_or_else(Instant::now, |table| table.last(&self.state.view(), key, stored))
    }

    /// Writes the values that this member keeps as the leader.
    pub(crate) async fn write_deferred(&self, flush: Flush<'_>) -> Result<(), Error> {
        let begun_before = self.deferred.begun.load(Ordering::SeqCst);
        let mut all_written = self.deferred.writing.lock().await;
        // Those who have waited together share one write.
        if *all_written > begun_before {
            return Ok(());
        }
        let number = self.deferred.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let (term, transactions) = {
            let Some(mut table) = self.deferred_table() else { return Ok(()) };
            (table.term(), table.transactions(&self.state.view(), flush, Instant::now()))
        };
        let proposal = Proposal { fence: Some(term), ..Proposal::default() };
        let writes = transactions.into_iter().map(|txn| self.propose(command::Body::Txn(txn), proposal));
        try_join_all(writes).await?;
        if matches!(flush, Flush::All) {
            *all_written = number;
        }
        Ok(())
    }

    /// See [`crate::Store::flush_deferred`]; an empty key stands for all.
    pub(crate) async fn flush_deferred(&self, key: &[u8]) -> Result<(), Error> {
        let mut leadership = self.leadership.clone();
        let Some(leader) = leadership.borrow_and_update().leader else { return Ok(()) };
        let flush = async {
            if leader == self.id() {
                return self.write_deferred(Flush::of(key)).await;
            }
            let mut client = self.client(leader, Traffic::Control).ok_or(Error::NoLeader)?;
            let request = Frame { kind: CallKind::FlushDeferred as u32, body: key.to_vec().into() };
            client.call(request).await.map(drop).map_err(|_| Error::NoLeader)
        };
        tokio::select! {
            biased;
            flushed = timeout(self.peers.latency.at_least(FLUSH_TIMEOUT), flush) => flushed.unwrap_or(Err(Error::Timeout)),
            _ = leadership.wait_for(|now| now.leader != Some(leader)) => Ok(()),
        }
    }
}

/// Writes the values that are due, while this member leads.
pub(crate) async fn write_when_due(replica: Weak<Replica>) {
    for tick in 1_u64.. {
        sleep(TICK).await;
        let Some(replica) = replica.upgrade() else { return };
        let flush = if tick.is_multiple_of(TICKS_PER_FLUSH) { Flush::All } else { Flush::Quiet };
        if let Err(error) = replica.write_deferred(flush).await {
            tracing::debug!(%error, "deferred puts could not be written yet");
        }
    }
}

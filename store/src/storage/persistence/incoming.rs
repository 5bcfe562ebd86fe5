//! Receives a snapshot. Received pieces survive a lost connection, so that the sender can resume.
//!
//! There is one at a time, in one file. Nothing of it counts before all of it is verified and on disk, and nothing of it outlasts
//! the process.

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    time::Instant,
};

use super::Persistence;
use crate::{
    env::GrowingFile,
    state_machine::{State, View},
    storage::snapshot::{Restored, SnapshotSink},
};

/// What has arrived is kept for so long after its last piece.
pub(crate) const KEPT_FOR: Duration = Duration::from_secs(30);

/// Names a snapshot: one leader makes the same pieces of the same state each time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Transfer {
    /// The term that its sender leads.
    pub(crate) term: u64,
    /// The last entry that it holds.
    pub(crate) index: u64,
}

/// The one that is under way. Whoever holds the lock owns the file; nobody waits for the network with it.
pub(super) type Slot = Arc<Mutex<Option<Incoming>>>;

pub(super) struct Incoming {
    transfer: Transfer,
    pieces: u64,
    heard: Instant,
    file: GrowingFile,
    sink: SnapshotSink,
}

/// A snapshot received whole and verified. No other one is taken in until this is installed or dropped.
pub(crate) struct Received {
    pub(super) restored: Restored,
    pub(super) file: OwnedMutexGuard<Option<Incoming>>,
}

impl Received {
    pub(crate) fn state(&self) -> &State {
        &self.restored.state
    }
}

impl Persistence {
    /// Takes the pieces of a snapshot in, from number `first` on. What the view has already takes no more memory.
    ///
    /// # Errors
    /// The stream broke or ended early: it can go on at [`Self::pieces_received`]. After any other error that is 0.
    pub(crate) async fn receive(
        &self,
        transfer: Transfer,
        first: u64,
        pieces: impl Stream<Item = io::Result<Bytes>>,
        at_hand: View,
    ) -> io::Result<Received> {
        // It may be the last to hold the state that is replaced.
        let at_hand = self.env.threads.defer_drop(at_hand);
        if first == 0 {
            self.begin(transfer, &at_hand).await?;
        }
        drop(at_hand);
        let (mut pieces, mut number) = (std::pin::pin!(pieces), first);
        while let Some(piece) = pieces.next().await {
            self.take(transfer, number, piece?).await?;
            number += 1;
        }
        self.with_slot(move |mut slot| {
            let whole = slot.take_if(|incoming| incoming.transfer == transfer && incoming.sink.is_complete());
            let Incoming { file, sink, .. } = whole.ok_or_else(|| io::Error::other("the snapshot ends early"))?;
            file.finish()?;
            Ok(Received { restored: sink.finish().map_err(io::Error::other)?, file: slot })
        })
        .await
    }

    /// How many pieces of this snapshot are here.
    pub(crate) async fn pieces_received(&self, transfer: Transfer) -> u64 {
        let slot = self.incoming.lock().await;
        slot.as_ref().filter(|incoming| incoming.transfer == transfer).map_or(0, |incoming| incoming.pieces)
    }

    /// Gives memory and file of a snapshot back that nobody goes on with.
    pub(crate) async fn forget_abandoned(&self) -> io::Result<()> {
        let Ok(mut slot) = self.incoming.clone().try_lock_owned() else { return Ok(()) };
        if slot.as_ref().is_none_or(|incoming| incoming.heard.elapsed() < KEPT_FOR) {
            return Ok(());
        }
        let disk = self.env.disk.clone();
        let path = self.received_path();
        let forget = move || {
            *slot = None;
            disk.remove(&path)
        };
        self.env.threads.run(forget).await?
    }

    pub(super) fn received_path(&self) -> PathBuf {
        self.snapshot.with_extension("received")
    }

    async fn begin(&self, transfer: Transfer, at_hand: &View) -> io::Result<()> {
        let sink = SnapshotSink::new(self.owner.cluster_id).sharing(at_hand).released_on(self.env.threads);
        let disk = self.env.disk.clone();
        let path = self.received_path();
        let heard = Instant::now();
        self.with_slot(move |mut slot| {
            if slot.as_ref().is_some_and(|incoming| incoming.transfer.term > transfer.term) {
                return Err(io::Error::other("a snapshot from a later leader is being received"));
            }
            *slot = None;
            *slot = Some(Incoming { transfer, pieces: 0, heard, file: GrowingFile::new(disk.create(&path)?), sink });
            Ok(())
        })
        .await
    }

    async fn take(&self, transfer: Transfer, number: u64, piece: Bytes) -> io::Result<()> {
        let heard = Instant::now();
        self.with_slot(move |mut slot| {
            // Taken out: one that fails is not gone on with.
            let known = slot.take_if(|incoming| incoming.transfer == transfer && number <= incoming.pieces);
            let mut incoming = known.ok_or_else(|| io::Error::other("the preceding chunks are missing"))?;
            // A connection that its sender has given up may still bring pieces, and then the next one brings them again.
            if number == incoming.pieces {
                incoming.sink.push(&piece).map_err(io::Error::other)?;
                incoming.file.append(&piece)?;
                incoming.pieces += 1;
            }
            *slot = Some(Incoming { heard, ..incoming });
            Ok(())
        })
        .await
    }

    /// The lock goes with the work, which runs to its end even if nobody waits for it any more.
    async fn with_slot<T: Send + 'static>(
        &self,
        work: impl FnOnce(OwnedMutexGuard<Option<Incoming>>) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let slot = self.incoming.clone().lock_owned().await;
        self.env.threads.run(move || work(slot)).await?
    }
}

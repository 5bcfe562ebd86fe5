//! Counts the events that a watch's client has not read.
//!
//! Watchers share an event's bytes, but each one that stops reading keeps other events alive. So all but a small backlog counts
//! as its user's unread responses, and a watcher that has to wait for memory holds no event meanwhile.

use std::sync::Arc;

use bytes::Bytes;

use super::{
    FlowControl, Reader,
    ledger::{Charge, Item},
    ticket::{Counted, close_unless_read},
};

/// The number of open watches bounds the backlogs up to this size.
const UNCOUNTED_BYTES: usize = 16 * 1024;

/// What one watch has handed to the HTTP layer.
pub(crate) struct Backlog {
    reader: Reader,
    /// Each uncounted piece holds a clone until it is sent.
    unsent: Arc<()>,
    uncounted: usize,
    /// For the next piece, if that is counted.
    reserved: Option<Charge>,
}

impl Backlog {
    pub(crate) fn new(reader: Reader) -> Self {
        Self { reader, unsent: Arc::default(), uncounted: 0, reserved: None }
    }

    /// Makes room for a next piece of about this size, if there is any now.
    pub(crate) fn try_reserve(&mut self, flow_control: &FlowControl, bytes: usize) -> bool {
        if Arc::strong_count(&self.unsent) == 1 {
            self.uncounted = 0;
        }
        let reserved = self.reserved.take();
        if self.uncounted + bytes <= UNCOUNTED_BYTES {
            self.uncounted += bytes;
            return true;
        }
        let mut charge = reserved.unwrap_or_else(|| flow_control.ledger.open(self.reader.owner, Item::ResponseBytes));
        self.reserved = charge.resize(bytes).is_ok().then_some(charge);
        self.reserved.is_some()
    }

    /// Waits until [`Self::try_reserve`] will grant this size.
    pub(crate) async fn wait(&mut self, flow_control: &FlowControl, bytes: usize) {
        self.reserved = Some(flow_control.ledger.reserve(self.reader.owner, bytes).await);
    }

    /// Makes the piece for which there is room. A large one takes turns for the CPU.
    pub(crate) async fn make<E>(
        &mut self,
        flow_control: &FlowControl,
        make: impl FnOnce() -> Result<Bytes, E>,
    ) -> Result<Bytes, E> {
        let Some(mut charge) = self.reserved.take() else {
            return Ok(Bytes::from_owner(Counted { bytes: make()?, _held: self.unsent.clone() }));
        };
        let account = super::ticket::response_account(self.reader.owner);
        let bytes = flow_control.cpu.run(account, super::Load::Unknown, std::pin::pin!(async { make() })).await?;
        charge.force(bytes.len());
        tokio::task::yield_now().await;
        let read = self.reader.connection.as_ref().map(|connection| close_unless_read(connection, bytes.len()));
        Ok(Bytes::from_owner(Counted { bytes, _held: (charge, read) }))
    }
}

//! How the services of this crate keep what they have read from the API for a start without a master.

use client::SourceEvent;
use futures_util::stream::BoxStream;

/// The events of one list and its watch.
pub type Events = BoxStream<'static, SourceEvent>;

/// The last known lists of a node, each under the plural name of its resource.
pub trait Lists: Send + Sync {
    /// Passes `events` on and records them. If no master responds before the first, the recorded list comes first.
    fn record(&self, plural: &str, events: Events) -> Events;

    /// Drops a list that is no longer followed, and so would become outdated.
    fn forget(&self, plural: &str);
}

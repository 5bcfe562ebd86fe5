//! What a master tells its controllers of the nodes' heartbeats, and the task that has them stored.

use std::sync::Arc;

use kontiki_api::heartbeat::NAMESPACE;
use tokio::time::Instant;

use super::ApiServer;
use crate::{rest::heartbeat, server::Server};

impl ApiServer {
    /// A time before which every acknowledged renewal of the node's Lease was sent, given that the caller received the stored Lease at
    /// `stored`. A leader counts those of its predecessors from the start of its term; any other master returns the present.
    pub fn last_renewal(&self, node: &str, stored: Instant) -> Instant {
        let storage = &self.0.storage;
        let Some(leases) = storage.resources().get(heartbeat::GROUP, heartbeat::PLURAL) else { return stored };
        storage.store().last_deferred(leases.key(NAMESPACE, node).as_bytes(), stored)
    }
}

pub(super) async fn store_while_watched(server: Arc<Server>) {
    let task = heartbeat::store_while_watched(server.storage.store(), server.lease_watches.subscribe());
    server.shutdown.run_until_cancelled(task).await;
}

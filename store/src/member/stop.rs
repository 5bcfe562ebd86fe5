//! Graceful shutdown.
//!
//! ```text
//! resign       another member leads; this one stands for election no more, and takes leadership from nobody
//! checkpoint   a restart has little of the log to replay
//! last call    clients go elsewhere; what they have asked is answered
//! halt         the rest, in the order in which the parts depend on each other
//! ```

use std::{collections::BTreeMap, time::Duration};

use crate::member::Inner;

/// How long clients have for their last answers. Watches have no last answer: they end with this.
const LAST_CALL: Duration = Duration::from_millis(300);
/// Between two looks at whether requests are still under way.
const LOOK: Duration = Duration::from_millis(2);
/// How long a stopping member waits for its own tasks.
const DRAIN: Duration = Duration::from_secs(5);

impl Inner {
    /// Stops; what a restart would replay is written first.
    pub(crate) async fn retire(&self) {
        self.replica.resign().await;
        if !self.cluster.space.is_low()
            && let Err(error) = self.persistence.checkpoint(self.replica.state.view()).await
        {
            tracing::warn!(%error, "the last checkpoint failed; a restart will replay more of the log");
        }
        self.last_call.cancel();
        let answered = async {
            while self.replica.proposals.under_way() > 0 {
                tokio::time::sleep(LOOK).await;
            }
        };
        if tokio::time::timeout(LAST_CALL, answered).await.is_err() {
            tracing::info!(left = self.replica.proposals.under_way(), "requests are left without a response");
        }
        self.halt().await;
    }

    /// Ends everything, in the order in which the parts depend on each other.
    pub(crate) async fn halt(&self) {
        self.replica.shutdown.cancel();
        self.replica.proposals.close();
        self.replica.state.close();
        if let Err(error) = self.replica.raft.shutdown().await {
            tracing::error!(%error, "consensus did not stop cleanly");
        }
        self.replica.peers.set_addresses(BTreeMap::new());
        self.replica.wal.close().await;
        self.persistence.close().await;
        let mut servers = std::mem::take(&mut *self.servers.lock());
        self.replica.tasks.close();
        let drain = async {
            while servers.join_next().await.is_some() {}
            self.replica.tasks.wait().await;
        };
        if tokio::time::timeout(DRAIN, drain).await.is_err() {
            tracing::warn!("some tasks did not stop in time");
        }
        self.over.cancel();
    }
}

//! Ends watches on a master without a quorum, which would otherwise miss the cluster's changes silently.

use std::time::Duration;

use api::status::Status;
use store::Store;
use tokio::{sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;

use crate::{error::Result, registry::storage::no_quorum};

/// Watches outlast readiness by this long, because starting them again costs more than a failed probe.
const END_AFTER: Duration = Duration::from_secs(1);
/// A new watch waits this long for the quorum, which also keeps clients from retrying in a tight loop.
const WAIT: Duration = Duration::from_secs(3);

/// Hands out the token that ends the watches started now.
#[derive(Clone)]
pub(crate) struct Lifetime {
    tokens: watch::Sender<CancellationToken>,
    shutdown: CancellationToken,
}

impl Lifetime {
    pub(crate) fn new(shutdown: &CancellationToken) -> Self {
        Self { tokens: watch::Sender::new(shutdown.child_token()), shutdown: shutdown.clone() }
    }

    /// The token that ends a new watch, at shutdown or when the quorum is lost. Fails if the quorum does not return in time.
    pub(crate) async fn admit(&self, store: &Store) -> Result<CancellationToken> {
        let mut tokens = self.tokens.subscribe();
        let usable = tokens.wait_for(|token| !token.is_cancelled() || self.shutdown.is_cancelled());
        match timeout(WAIT, usable).await {
            Ok(Ok(token)) => Ok(token.clone()),
            Ok(Err(_)) | Err(_) => Err(Status::unavailable(no_quorum(store)).into()),
        }
    }

    /// Returns once the quorum has been away for so long that watches end.
    pub(crate) async fn quorum_lost(&self) {
        let token = self.tokens.borrow().clone();
        token.cancelled().await;
        if self.shutdown.is_cancelled() {
            std::future::pending::<()>().await;
        }
    }

    /// Ends all watches whenever the quorum stays away, until shutdown.
    pub(crate) async fn run(self, store: Store) {
        self.shutdown.run_until_cancelled(self.follow(&store)).await;
    }

    async fn follow(&self, store: &Store) -> Option<()> {
        let mut quorum = store.quorum();
        loop {
            quorum.wait_for(|present| !present).await.ok()?;
            if timeout(END_AFTER, quorum.wait_for(|present| *present)).await.is_ok() {
                continue;
            }
            self.tokens.borrow().cancel();
            quorum.wait_for(|present| *present).await.ok()?;
            self.tokens.send_replace(self.shutdown.child_token());
        }
    }
}

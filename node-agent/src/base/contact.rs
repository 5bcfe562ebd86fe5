//! Whether a master serves this node's requests. While none does, nothing on the node waits for one.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::base::api_errors::Unavailable;

/// After an outage, the control plane needs this long to find dead nodes and to correct the endpoints.
const CATCH_UP: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Default)]
struct State {
    is_lost: bool,
    /// When it was last found after a loss.
    found_at: Option<Instant>,
}

/// Follows the node's registration and its Lease. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Contact(Arc<watch::Sender<State>>);

impl Contact {
    /// Takes note of a request's result. A refusal is a response too.
    pub(crate) fn observe<T>(&self, result: &Result<T, kube::Error>) {
        self.set(result.as_ref().is_err_and(Unavailable::is_unavailable));
    }

    /// Takes it as lost each time that `signal` turns true, which is sooner than a request times out. Runs until it is dropped.
    pub(crate) async fn follow(self, signal: Option<watch::Receiver<bool>>) {
        if let Some(mut signal) = signal {
            signal.mark_changed();
            while signal.changed().await.is_ok() {
                if *signal.borrow_and_update() {
                    self.set(true);
                }
            }
        }
        std::future::pending().await
    }

    fn set(&self, is_lost: bool) {
        let has_changed = self.0.send_if_modified(|state| {
            let was_lost = std::mem::replace(&mut state.is_lost, is_lost);
            if was_lost {
                state.found_at = Some(Instant::now());
            }
            was_lost != is_lost
        });
        if has_changed && is_lost {
            tracing::info!("no master responds: the node goes on with what it last knew");
        }
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.0.borrow().is_lost
    }

    /// Whether it is lost, or was so recently that the API's view of the cluster may be outdated.
    pub(crate) fn is_unsettled(&self) -> bool {
        let State { is_lost, found_at } = *self.0.borrow();
        is_lost || found_at.is_some_and(|at| at.elapsed() < CATCH_UP)
    }

    /// Returns at once if it is lost already.
    pub(crate) async fn lost(&self) {
        self.0.subscribe().wait_for(|state| state.is_lost).await.ok();
    }

    /// Returns at once if it is not lost.
    pub(crate) async fn found(&self) {
        self.0.subscribe().wait_for(|state| !state.is_lost).await.ok();
    }

    /// The result of `request`, or `None` as soon as contact is lost.
    pub(crate) async fn unless_lost<T>(&self, request: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.lost() => None,
            result = request => Some(result),
        }
    }
}

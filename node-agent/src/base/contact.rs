//! Whether a master serves this node's requests. While none does, nothing on the node waits for one.
//!
//! The node is *dismissed* while masters state that its Node was deleted, or that another machine has joined under its name.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::base::api_errors::{Unavailable, is_dismissal};

/// After an outage, the control plane needs this long to find dead nodes and to correct the endpoints.
const CATCH_UP: Duration = Duration::from_secs(30);
/// A master that lags behind may dismiss a node that has just joined again, but not for this long.
const DISMISSAL_CONFIRMED: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Membership {
    #[default]
    Member,
    /// A master has dismissed the node at this time, and none has served it since.
    Doubted(Instant),
    Dismissed,
}

#[derive(Clone, Copy, Default)]
struct State {
    is_lost: bool,
    /// When it was last found after a loss.
    found_at: Option<Instant>,
    membership: Membership,
}

/// Follows the node's registration and its Lease. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Contact(Arc<watch::Sender<State>>);

impl Contact {
    /// Takes note of a request's result. A refusal is a response too.
    pub(crate) fn observe<T>(&self, result: &Result<T, kube::Error>) {
        self.set(result.as_ref().is_err_and(Unavailable::is_unavailable));

        self.0.send_if_modified(|state| {
            let next = match (result, state.membership) {
                (Ok(_), _) => Membership::Member,
                (Err(error), present) if !is_dismissal(error) => present,
                (Err(_), Membership::Member) => Membership::Doubted(Instant::now()),
                (Err(_), Membership::Doubted(since)) if since.elapsed() >= DISMISSAL_CONFIRMED => Membership::Dismissed,
                (Err(_), present) => present,
            };
            std::mem::replace(&mut state.membership, next) != next
        });
    }

    pub(crate) fn is_dismissed(&self) -> bool {
        self.0.borrow().membership == Membership::Dismissed
    }

    /// Returns at once if it is dismissed already.
    pub(crate) async fn dismissed(&self) {
        self.0.subscribe().wait_for(|state| state.membership == Membership::Dismissed).await.ok();
    }

    /// Waits until a master serves a dismissed node again, as after a restore of the cluster.
    pub(crate) async fn readmitted(&self) {
        self.0.subscribe().wait_for(|state| state.membership == Membership::Member).await.ok();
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
        let State { is_lost, found_at, .. } = *self.0.borrow();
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_lasting_statement_of_the_masters_dismisses_a_node() {
        let deleted = Some((401, kontiki_api::status_cause::NODE_DISMISSED));
        let revoked = Some((401, ""));
        let unavailable = Some((503, ""));
        let served = None;

        for (responses, expected) in [
            (vec![deleted, deleted], true),
            (vec![deleted, deleted, unavailable], true),
            (vec![revoked, revoked], false),
            (vec![deleted, unavailable, unavailable], false),
            (vec![deleted, served, deleted], false),
            (vec![deleted, deleted, served], false),
        ] {
            let contact = Contact::default();
            for response in &responses {
                let failure = response.map(|(code, cause)| {
                    let status = serde_json::json!({"code": code, "details": {"causes": [{"reason": cause}]}});
                    serde_json::from_value::<kube::core::Status>(status).unwrap()
                });
                contact.observe(&failure.map_or(Ok(()), |status| Err(kube::Error::Api(status.boxed()))));
                tokio::time::advance(DISMISSAL_CONFIRMED).await;
            }
            assert_eq!(contact.is_dismissed(), expected, "{responses:?}");
        }
    }
}

//! Stops a container: preStop hook, ordering and stop signal.

use std::time::Duration;

use futures_util::FutureExt;
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::Instrument as _;

use super::Worker;
use crate::pod::lifecycle;
use crate::pod::worker_state::Stop;

impl Worker {
    /// Asks a container to stop.
    pub(super) fn terminate(&mut self, pod: &Pod, name: &str, id: String, grace: Duration) {
        self.memory.stops.insert(id.clone(), Stop { signalled_at: self.clock.now(), killed_at: None });
        // Where the hook was begun already, the rest only waits for this.
        if self.turns.remove(&id).is_some_and(|turn| turn.send(()).is_ok()) {
            return;
        }
        let hook = self.pre_stop(pod, name, &id);
        self.stop_container(id, grace, hook, None);
    }

    /// Runs the hook of a container that is asked to stop later.
    pub(super) fn run_hook(&mut self, pod: &Pod, name: &str, id: String, grace: Duration) {
        self.memory.hooked.insert(id.clone());
        let Some(hook) = self.pre_stop(pod, name, &id) else { return };
        let (sender, turn) = oneshot::channel();
        self.turns.insert(id.clone(), sender);
        self.stop_container(id, grace, Some(hook), Some(turn));
    }

    /// What is to be done before a container is asked to stop.
    fn pre_stop(&self, pod: &Pod, name: &str, id: &str) -> Option<lifecycle::Place> {
        let container = crate::pod::container(pod, name)?;
        lifecycle::pre_stop(container)?;
        Some(lifecycle::Place::new(&self.context.runtime, pod, container, id, self.context.address(pod)))
    }

    /// Stops a container beside the worker, which hears of its end like of any other. What its hook and the wait for its turn
    /// use of the grace period is gone.
    pub(super) fn stop_container(
        &mut self,
        id: String,
        mut grace: Duration,
        hook: Option<lifecycle::Place>,
        turn: Option<oneshot::Receiver<()>>,
    ) {
        let runtime = self.context.runtime.clone();
        let (uid, events) = (self.uid.clone(), self.events.clone());
        let stop = async move {
            let begun = Instant::now();
            if let Some(place) = &hook
                && let Some(handler) = lifecycle::pre_stop(&place.container)
            {
                if let Err(why) = place.run(handler, grace).await {
                    events.warn_of(&place.container.name, "FailedPreStopHook", format!("PreStopHook failed: {why}"));
                }
                // It has ended by itself when its turn is taken back.
                if let Some(turn) = turn
                    && turn.await.is_err()
                {
                    return;
                }
                grace = grace.saturating_sub(begun.elapsed()).max(lifecycle::GRACE_MIN);
            }
            if let Err(error) = runtime.stop_container(&uid, &id, grace).await {
                tracing::debug!(%error, container = id, "cannot stop a container");
            }
        };
        self.stopping.spawn(FutureExt::boxed(stop.in_current_span()));
    }
}

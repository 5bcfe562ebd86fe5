//! Carries out the moves of rebalancing, through the Eviction API.

use std::cell::LazyCell;
use std::sync::Arc;
use std::time::Duration;

use client::Key;
use client::event_recorder::Severity;
use tokio::time::Instant;

use super::{SLOW_CYCLE, Writer, reference, writes};
use crate::rebalance::{Move, Rebalancer};

const PERIOD: Duration = Duration::from_secs(5);
/// A pass is followed by a pause of at least this many times its duration.
const REST_FACTOR: u32 = 50;

pub(super) async fn rebalance(writer: Arc<Writer>) {
    let (shared, mut rebalancer, mut pause) = (&writer.shared, Rebalancer::default(), PERIOD);
    loop {
        tokio::time::sleep(pause).await;
        let began = Instant::now();
        let moves = {
            let pods = shared.caches.pods_to_rebalance(shared.configuration.rebalances_all);
            if pods.is_empty() {
                rebalancer = Rebalancer::default();
                continue;
            }
            // From the first workload on: in a large cluster, grouping the pods may take as long.
            let deadline = LazyCell::new(|| Instant::now() + SLOW_CYCLE);
            rebalancer.pass(&pods, &shared.state, began, || Instant::now() < *deadline, shared.env.random())
        };
        pause = (began.elapsed() * REST_FACTOR).clamp(PERIOD, PERIOD * 12);
        for chosen in moves {
            if evict(&writer, &chosen).await {
                rebalancer.evicted(&chosen, Instant::now());
            }
        }
    }
}

/// Returns whether the pod may have been evicted.
async fn evict(writer: &Writer, chosen: &Move) -> bool {
    let (key, header) = (Key::of(&chosen.pod.object), chosen.pod.object.header());
    if !writes::controller_of(&writer.client, header).await.is_some_and(|controller| chosen.suits(&controller)) {
        return false;
    }
    let (from, to) = (&chosen.info.placed.facts.node, &chosen.target);
    let outcome = writes::evict(&writer.client, &key, &header.uid).await;
    let (severity, reason, message) = match &outcome {
        Ok(()) => {
            tracing::info!(pod = %key, %from, %to, "evicted a pod to spread its replicas");
            (Severity::Normal, "Rebalanced", format!("Evicted from node {from}, because node {to} has fewer replicas"))
        }
        Err(error) => (Severity::Warning, "FailedRebalance", format!("Could not be evicted from node {from}: {error}")),
    };
    writer.record_about(&chosen.info, reference("Pod", &key, &header.uid), severity, reason, message);
    !matches!(outcome, Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409 | 429))
}

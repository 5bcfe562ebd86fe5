//! What the agents' Leases say about the nodes that they observe, and since when.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::cache::Subscription;
use client::storage::annotation;
use k8s_openapi::api::coordination::v1::Lease;
use kontiki_api::{
    heartbeat,
    node_loss::{HEARD_ANNOTATION, MISSED_ANNOTATION, OBSERVED_MAX},
};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::resources::LEASES;
use super::{Cached, Caches, decode};

/// What one agent reports of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Observation {
    Heard,
    /// It has been reported as missed since this time.
    Missed(Instant),
}

/// An agent's observations, by the name of the observed node.
type Report = BTreeMap<String, Observation>;

/// The reports of all agents that observe a node, by the agent's name.
pub(super) struct Observers {
    reports: Arc<Mutex<BTreeMap<String, Report>>>,
    _subscription: Subscription,
}

impl Observers {
    pub(super) fn watch(caches: &Caches) -> Self {
        let reports = Arc::new(Mutex::new(BTreeMap::new()));
        let noted = reports.clone();
        let subscription = caches.of(&LEASES).subscribe(move |change| {
            if &*change.key.namespace != heartbeat::NAMESPACE {
                return;
            }
            let mut reports = noted.lock();
            let previous = reports.remove(&*change.key.name).unwrap_or_default();
            let report = change.after.as_ref().map_or_default(|lease| read(lease, &previous));
            if !report.is_empty() {
                reports.insert(change.key.name.to_string(), report);
            }
        });
        Self { reports, _subscription: subscription }
    }
}

fn read(lease: &Cached, previous: &Report) -> Report {
    let mut report: Report =
        named(lease, HEARD_ANNOTATION).into_iter().map(|node| (node, Observation::Heard)).collect();
    for node in named(lease, MISSED_ANNOTATION) {
        let known = previous.get(&node).copied().filter(|known| *known != Observation::Heard);
        report.insert(node, known.unwrap_or(Observation::Missed(lease.received)));
    }
    report
}

/// The nodes in one annotation of a Lease.
pub(crate) fn named(lease: &Cached, key: &str) -> Vec<String> {
    let Some(lease) = decode::<Lease>(lease) else { return Vec::new() };
    let names = annotation(&lease.metadata, key).unwrap_or_default().split_terminator(',');
    names.take(OBSERVED_MAX).map(str::to_owned).collect()
}

impl Caches {
    /// Each agent that observes any node, with what it reports of this one.
    pub(crate) fn observations_of(&self, node: &str) -> Vec<(String, Option<Observation>)> {
        let Some(observers) = self.inner.observers.get() else { return Vec::new() };
        observers.reports.lock().iter().map(|(agent, report)| (agent.clone(), report.get(node).copied())).collect()
    }
}

#[cfg(test)]
mod tests {
    use testing::fixtures::Release;

    use super::*;
    use crate::testing::caches;

    #[test]
    fn the_observations_of_a_released_agent_are_read() {
        for release in Release::WITH_FORMATS_TO_25 {
            let caches = caches(&release.json("lease.json").to_string());
            let lease = caches.of(&LEASES).list().remove(0);
            let report = read(&lease, &Report::new());
            assert!(matches!(report.values().collect::<Vec<_>>()[..], [Observation::Heard, Observation::Missed(_)]));
        }
    }
}

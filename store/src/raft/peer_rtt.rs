//! Metrics of round trip times and failed requests to peers.

use std::time::Duration;

use prometheus_client::{
    metrics::{
        counter::Counter,
        family::Family,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};

/// The member that was spoken to, as etcd writes it.
type To = [(&'static str, String); 1];

/// One measurement for each probe.
#[derive(Clone, Debug)]
pub(crate) struct RttSamples {
    round_trips: Family<To, Histogram, fn() -> Histogram>,
    failures: Family<To, Counter>,
}

impl Default for RttSamples {
    fn default() -> Self {
        // etcd's classes: from 0.1 ms, doubling.
        let classes = || Histogram::new(exponential_buckets(0.0001, 2.0, 16));
        Self { round_trips: Family::new_with_constructor(classes), failures: Family::default() }
    }
}

impl RttSamples {
    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "Round-trip time of probes to other members";
        registry.register("etcd_network_peer_round_trip_time_seconds", help, self.round_trips.clone());
        let help = "Probes of other members that failed";
        registry.register("etcd_network_peer_sent_failures", help, self.failures.clone());
    }

    /// Notes how long a member took to answer, if it did.
    pub(crate) fn note(&self, member: u64, answered: Option<Duration>) {
        let to = [("To", format!("{member:x}"))];
        match answered {
            Some(after) => self.round_trips.get_or_create(&to).observe(after.as_secs_f64()),
            None => drop(self.failures.get_or_create(&to).inc()),
        }
    }
}

//! Prometheus metrics. Labels come from the table and never from a request, and a removed route's series go with it.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric, text},
    metrics::{
        MetricType,
        counter::{ConstCounter, Counter},
        gauge::Gauge,
        histogram::Histogram,
    },
    registry::Registry,
};

const SECONDS: [f64; 12] = [0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 60.0];

#[derive(Debug, Default)]
pub(super) struct Metrics {
    sources: Mutex<Vec<Arc<Source>>>,
    /// The requests that no rule took.
    pub(super) unrouted: Arc<Source>,
    pub(super) connections: Gauge,
    pub(super) connection_errors: Counter,
    pub(super) udp_sessions: Gauge,
    pub(super) dropped_datagrams: Counter,
    pub(super) mirror_failures: Counter,
    pub(super) retries: Counter,
    pub(super) table_updates: Counter,
    pub(super) dropped_log_lines: Counter,
}

/// The requests of one Ingress or route.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) name: String,
    by_status: Mutex<BTreeMap<u16, u64>>,
    durations: Histogram,
}

impl Default for Source {
    fn default() -> Self {
        Self::new("")
    }
}

impl Source {
    pub(super) fn new(name: &str) -> Self {
        Self { name: name.to_owned(), by_status: Mutex::default(), durations: Histogram::new(SECONDS) }
    }

    pub(super) fn observe(&self, status: u16, duration: Duration) {
        *self.by_status.lock().entry(status).or_default() += 1;
        self.durations.observe(duration.as_secs_f64());
    }
}

impl Metrics {
    pub(super) fn set_sources(&self, sources: Vec<Arc<Source>>) {
        *self.sources.lock() = sources;
    }

    /// All metrics, in the OpenMetrics text format.
    pub(super) fn text(&self) -> Result<String, fmt::Error> {
        let mut registry = Registry::with_prefix("kontiki_ingress");
        registry.register("connections", "Open client connections", self.connections.clone());
        registry.register("udp_sessions", "Open UDP sessions", self.udp_sessions.clone());
        for (name, help, counter) in [
            ("connection_errors", "Client connections that failed or sent no valid request", &self.connection_errors),
            ("dropped_datagrams", "Clients' datagrams that were not passed on", &self.dropped_datagrams),
            ("mirror_failures", "Copies of requests that were not sent or got no response", &self.mirror_failures),
            ("retries", "Further attempts to reach an endpoint", &self.retries),
            ("table_updates", "Route tables that were applied", &self.table_updates),
            ("dropped_log_lines", "Lines of the access log that were not written", &self.dropped_log_lines),
        ] {
            registry.register(name, help, counter.clone());
        }
        let mut sources = self.sources.lock().clone();
        sources.push(Arc::clone(&self.unrouted));
        sources.retain(|source| !source.by_status.lock().is_empty());
        registry.register_collector(Box::new(Sources(sources)));
        let mut output = String::new();
        text::encode(&mut output, &registry)?;
        Ok(output)
    }
}

#[derive(Debug)]
struct Sources(Vec<Arc<Source>>);

impl Collector for Sources {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut requests = encoder.encode_descriptor("requests", "Finished requests.", None, MetricType::Counter)?;
        for source in &self.0 {
            let by_status = source.by_status.lock().clone();
            for (status, count) in by_status {
                let labels = [("route", source.name.clone()), ("code", status.to_string())];
                ConstCounter::new(count).encode(requests.encode_family(&labels)?)?;
            }
        }
        let help = "Time from a request's head to the end of its response.";
        let mut durations = encoder.encode_descriptor("request_duration_seconds", help, None, MetricType::Histogram)?;
        for source in &self.0 {
            let labels = [("route", source.name.as_str())];
            source.durations.encode(durations.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

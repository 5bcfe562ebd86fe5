//! DNS' part of the agent's `/metrics`. The DNS process counts, and sends its figures to the agent.

use hickory_proto::op::ResponseCode;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

const CODES: [&str; 5] = ["NOERROR", "NXDOMAIN", "SERVFAIL", "REFUSED", "other"];

/// `None` while no server runs.
static FIGURES: Mutex<Option<Figures>> = Mutex::new(None);

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Figures {
    /// For each of [`CODES`].
    responses: [u64; CODES.len()],
    pub(super) dropped: u64,
    pub(super) cache_hits: u64,
    pub(super) cache_misses: u64,
    pub(super) cache_entries: usize,
    pub(super) upstream_failures: u64,
    pub(super) upstream_responses: u64,
    pub(super) upstream_seconds: f64,
}

pub(super) fn update<T>(change: impl FnOnce(&mut Figures) -> T) -> T {
    change(FIGURES.lock().get_or_insert_default())
}

pub(super) fn count_response(code: ResponseCode) {
    let named = [ResponseCode::NoError, ResponseCode::NXDomain, ResponseCode::ServFail, ResponseCode::Refused];
    update(|figures| figures.responses[named.iter().position(|it| *it == code).unwrap_or(named.len())] += 1);
}

/// In Prometheus' text format.
pub fn metrics_text() -> String {
    let Some(it) = *FIGURES.lock() else { return String::new() };
    let family = |name: &str, kind: &str, help: &str, samples: &[String]| {
        let samples: Vec<String> = samples.iter().map(|sample| format!("kontiki_dns_{name}{sample}\n")).collect();
        format!("# HELP kontiki_dns_{name} {help}\n# TYPE kontiki_dns_{name} {kind}\n{}", samples.concat())
    };
    let counter = |name: &str, help: &str, value: u64| family(name, "counter", help, &[format!(" {value}")]);
    let responses = CODES.iter().zip(it.responses).map(|(code, count)| format!("{{rcode=\"{code}\"}} {count}"));
    let waits = [format!("_sum {}", it.upstream_seconds), format!("_count {}", it.upstream_responses)];
    [
        family("responses_total", "counter", "Responses to this node and its pods.", &Vec::from_iter(responses)),
        counter("dropped_queries_total", "Queries dropped because too many were waiting.", it.dropped),
        counter("cache_hits_total", "Queries for outside names that the cache answered.", it.cache_hits),
        counter("cache_misses_total", "Queries for outside names that had to wait.", it.cache_misses),
        family("cache_entries", "gauge", "Responses in the cache.", &[format!(" {}", it.cache_entries)]),
        counter("upstream_failures_total", "Forwarded queries that no server responded to.", it.upstream_failures),
        family("upstream_duration_seconds", "summary", "The wait for the responses to forwarded queries.", &waits),
    ]
    .concat()
}

//! DNS' part of the agent's `/metrics`. The DNS process counts, and sends its figures to the agent.

use client::exposition::{Exposition, Kind};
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
    let mut out = Exposition::default();
    for (code, count) in CODES.into_iter().zip(it.responses) {
        out.add("kontiki_dns_responses_total", "Responses to this node and its pods.", &[("rcode", code)], count);
    }
    for (name, help, value) in [
        ("dropped_queries_total", "Queries dropped because too many were waiting.", it.dropped),
        ("cache_hits_total", "Queries for outside names that the cache answered.", it.cache_hits),
        ("cache_misses_total", "Queries for outside names that had to wait.", it.cache_misses),
        ("cache_entries", "Responses in the cache.", it.cache_entries as u64),
        ("upstream_failures_total", "Forwarded queries that no server responded to.", it.upstream_failures),
    ] {
        out.add(&format!("kontiki_dns_{name}"), help, &[], value);
    }
    let help = "The wait for the responses to forwarded queries.";
    let waits = out.family("kontiki_dns_upstream_duration_seconds", Kind::Summary, help);
    waits.add_part("_sum", &[], &it.upstream_seconds);
    waits.add_part("_count", &[], &it.upstream_responses);
    out.finish()
}

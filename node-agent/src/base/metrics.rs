//! Counters, gauges and histograms of the agent's work, under the kubelet's names. They are those of the process.

use std::collections::BTreeMap;
use std::time::Duration;

use client::exposition::{Exposition, Kind};
use http::{Method, StatusCode};
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The upper bounds of every histogram, in seconds.
const BUCKETS: [f64; 17] =
    [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 300.0, 600.0];

/// A metric's name, its help, and the names of its labels.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Metric(&'static str, &'static str, &'static [&'static str]);

pub(crate) const EVICTIONS: Metric =
    Metric("kubelet_evictions", "Pods evicted under node pressure.", &["eviction_signal"]);
pub(crate) const POD_START: Metric =
    Metric("kubelet_pod_start_duration_seconds", "From the first sight of a pod until it runs.", &[]);
pub(crate) const POD_WORKER: Metric =
    Metric("kubelet_pod_worker_duration_seconds", "One round of a pod's worker.", &["operation_type"]);
pub(crate) const VOLUMES: Metric =
    Metric("volume_manager_total_volumes", "Volumes of pods that need a plugin: wanted, and mounted.", &["state"]);
const OPERATIONS: Metric = Metric("kubelet_runtime_operations_total", "Calls of the runtime.", &["operation_type"]);
const OPERATION_ERRORS: Metric =
    Metric("kubelet_runtime_operations_errors_total", "Failed calls of the runtime.", &["operation_type"]);
const OPERATION_TIME: Metric =
    Metric("kubelet_runtime_operations_duration_seconds", "One call of the runtime.", &["operation_type"]);
const STORAGE_TIME: Metric = Metric(
    "storage_operation_duration_seconds",
    "One call of a volume plugin.",
    &["operation_name", "status", "volume_plugin"],
);
const REQUESTS: Metric = Metric("rest_client_requests_total", "Requests to the API.", &["code", "method"]);
const REQUEST_TIME: Metric =
    Metric("rest_client_request_duration_seconds", "From a request to the API until its response begins.", &["verb"]);
/// A node renews its two certificates in one request, so these are equal.
const RENEWAL_ERRORS: [Metric; 2] = [
    Metric("kubelet_certificate_manager_client_expiration_renew_errors", "Failed renewals.", &[]),
    Metric("kubelet_server_expiration_renew_errors", "Failed renewals.", &[]),
];

/// By metric and by the values of its labels. Those are constants, HTTP methods and status codes, so the maps are bounded.
type Series<T> = Mutex<BTreeMap<Metric, BTreeMap<Vec<String>, T>>>;

static COUNTERS: Series<u64> = Mutex::new(BTreeMap::new());
static GAUGES: Series<u64> = Mutex::new(BTreeMap::new());
static HISTOGRAMS: Series<Histogram> = Mutex::new(BTreeMap::new());
static CLIENT_CERTIFICATE_EXPIRY: Mutex<Option<Timestamp>> = Mutex::new(None);
/// By container ID, for as long as its [`ProbeCounter`] lives.
static PROBES: Mutex<BTreeMap<String, ProbeCounts>> = Mutex::new(BTreeMap::new());

/// By type of probe and result.
type ProbeCounts = BTreeMap<(&'static str, &'static str), u64>;

#[derive(Default)]
struct Histogram {
    /// Cumulative.
    buckets: [u64; BUCKETS.len()],
    count: u64,
    sum: f64,
}

fn owned(values: &[&str]) -> Vec<String> {
    values.iter().copied().map(str::to_owned).collect()
}

impl Metric {
    fn labels(self, values: &[String]) -> Vec<(&str, &str)> {
        self.2.iter().copied().zip(values.iter().map(String::as_str)).collect()
    }

    pub(crate) fn add(self, labels: &[&str], amount: u64) {
        *COUNTERS.lock().entry(self).or_default().entry(owned(labels)).or_default() += amount;
    }

    pub(crate) fn set(self, labels: &[&str], value: u64) {
        GAUGES.lock().entry(self).or_default().insert(owned(labels), value);
    }

    pub(crate) fn observe(self, labels: &[&str], time: Duration) {
        let (mut all, seconds) = (HISTOGRAMS.lock(), time.as_secs_f64());
        let histogram = all.entry(self).or_default().entry(owned(labels)).or_default();
        histogram.count += 1;
        histogram.sum += seconds;
        for (count, bound) in histogram.buckets.iter_mut().zip(BUCKETS) {
            *count += u64::from(seconds <= bound);
        }
    }
}

/// Records a call of the container runtime that began at `began` and has just ended.
pub(crate) fn runtime_operation(operation: &'static str, began: Instant, has_failed: bool) {
    OPERATIONS.add(&[operation], 1);
    OPERATION_ERRORS.add(&[operation], has_failed.into());
    OPERATION_TIME.observe(&[operation], began.elapsed());
}

/// Makes and records a call of a volume plugin.
pub(crate) async fn storage_operation<E>(
    operation: &'static str,
    plugin: &'static str,
    call: impl Future<Output = Result<(), E>>,
) -> Result<(), E> {
    let (began, result) = (Instant::now(), call.await);
    let status = if result.is_ok() { "success" } else { "fail-unknown" };
    STORAGE_TIME.observe(&[operation, status, plugin], began.elapsed());
    result
}

/// Records a request to the API in the agent's `/metrics`. `status` is `None` if no master responded.
pub fn record_api_request(method: &Method, status: Option<StatusCode>, time: Duration) {
    REQUESTS.add(&[status.as_ref().map_or("<error>", StatusCode::as_str), method.as_str()], 1);
    REQUEST_TIME.observe(&[method.as_str()], time);
}

/// Records in the agent's `/metrics` when its client certificate expires, and whether a renewal has just failed.
pub fn record_certificate(expiry: Timestamp, has_renewal_failed: bool) {
    *CLIENT_CERTIFICATE_EXPIRY.lock() = Some(expiry);
    RENEWAL_ERRORS.iter().for_each(|errors| errors.add(&[], has_renewal_failed.into()));
}

pub(crate) fn client_certificate_expiry() -> Option<Timestamp> {
    *CLIENT_CERTIFICATE_EXPIRY.lock()
}

/// Counts the checks of one container's probes.
pub(crate) struct ProbeCounter(pub(crate) String);

impl ProbeCounter {
    pub(crate) fn add(&self, probe_type: &'static str, result: &'static str) {
        *PROBES.lock().entry(self.0.clone()).or_default().entry((probe_type, result)).or_default() += 1;
    }
}

impl Drop for ProbeCounter {
    fn drop(&mut self) {
        PROBES.lock().remove(&self.0);
    }
}

pub(crate) fn probe_counts(container_id: &str) -> ProbeCounts {
    PROBES.lock().get(container_id).cloned().unwrap_or_default()
}

/// All counters, gauges and histograms but those of probes, in Prometheus' text format.
pub(crate) fn text() -> String {
    let mut out = Exposition::default();
    for (kind, all) in [(Kind::Counter, &COUNTERS), (Kind::Gauge, &GAUGES)] {
        for (metric @ Metric(name, help, _), series) in all.lock().iter() {
            let family = out.family(name, kind, help);
            series.iter().for_each(|(values, value)| family.add(&metric.labels(values), value));
        }
    }
    for (metric @ Metric(name, help, _), series) in HISTOGRAMS.lock().iter() {
        let family = out.family(name, Kind::Histogram, help);
        for (values, Histogram { buckets, count, sum }) in series {
            let labels = metric.labels(values);
            let bounds = BUCKETS.iter().map(f64::to_string).chain(["+Inf".to_owned()]);
            for (bound, count) in bounds.zip(buckets.iter().chain([count])) {
                family.add_part("_bucket", &[&labels[..], &[("le", bound.as_str())]].concat(), count);
            }
            family.add_part("_sum", &labels, sum);
            family.add_part("_count", &labels, count);
        }
    }
    out.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_are_in_the_text_format_and_those_of_probes_end_with_them() {
        let (labelled, plain) = (Metric("a_seconds", "A.", &["kind"]), Metric("b_seconds", "B.", &[]));
        labelled.observe(&["x"], Duration::from_secs(1));
        labelled.observe(&["x"], Duration::from_secs(1000));
        plain.observe(&[], Duration::from_millis(500));
        Metric("c_total", "C.", &["kind", "more"]).add(&["y", "z"], 2);
        Metric("d", "D.", &[]).set(&[], 7);
        record_api_request(&Method::TRACE, None, Duration::ZERO);
        record_api_request(&Method::TRACE, Some(StatusCode::CONFLICT), Duration::ZERO);
        record_certificate(Timestamp::UNIX_EPOCH, true);
        futures_util::FutureExt::now_or_never(storage_operation("o", "p", async { Err(()) }));
        let text = text();
        for line in [
            "# TYPE a_seconds histogram",
            r#"a_seconds_bucket{kind="x",le="0.5"} 0"#,
            r#"a_seconds_bucket{kind="x",le="600"} 1"#,
            r#"a_seconds_bucket{kind="x",le="+Inf"} 2"#,
            r#"a_seconds_sum{kind="x"} 1001"#,
            r#"b_seconds_bucket{le="0.5"} 1"#,
            "b_seconds_count 1",
            r#"c_total{kind="y",more="z"} 2"#,
            "# TYPE d gauge",
            "d 7",
            r#"rest_client_requests_total{code="<error>",method="TRACE"} 1"#,
            r#"rest_client_requests_total{code="409",method="TRACE"} 1"#,
            r#"rest_client_request_duration_seconds_count{verb="TRACE"} 2"#,
            "kubelet_server_expiration_renew_errors 1",
            r#"storage_operation_duration_seconds_count{operation_name="o",status="fail-unknown",volume_plugin="p"} 1"#,
        ] {
            assert!(text.lines().any(|one| one == line), "{line}\n{text}");
        }
        let counter = ProbeCounter("counted".to_owned());
        counter.add("Liveness", "failed");
        assert_eq!(probe_counts("counted"), [(("Liveness", "failed"), 1)].into());
        drop(counter);
        assert!(probe_counts("counted").is_empty());
    }
}

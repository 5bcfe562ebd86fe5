//! Counters and histograms of the agent's work, under the kubelet's names. They are those of the process.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The upper bounds of every histogram, in seconds.
const BUCKETS: [f64; 17] =
    [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 300.0, 600.0];

/// A metric's name, its help, and the name of its one label, which may be empty.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Metric(&'static str, &'static str, &'static str);

pub(crate) const EVICTIONS: Metric =
    Metric("kubelet_evictions", "Pods evicted under node pressure.", "eviction_signal");
pub(crate) const POD_START: Metric =
    Metric("kubelet_pod_start_duration_seconds", "From the first sight of a pod until it runs.", "");
pub(crate) const POD_WORKER: Metric =
    Metric("kubelet_pod_worker_duration_seconds", "One round of a pod's worker.", "operation_type");
const OPERATIONS: Metric = Metric("kubelet_runtime_operations_total", "Calls of the runtime.", "operation_type");
const OPERATION_ERRORS: Metric =
    Metric("kubelet_runtime_operations_errors_total", "Failed calls of the runtime.", "operation_type");
const OPERATION_TIME: Metric =
    Metric("kubelet_runtime_operations_duration_seconds", "One call of the runtime.", "operation_type");

/// By metric and by the value of its label. Those are constants, so the maps are bounded.
type Series<T> = Mutex<BTreeMap<Metric, BTreeMap<&'static str, T>>>;

static COUNTERS: Series<u64> = Mutex::new(BTreeMap::new());
static HISTOGRAMS: Series<Histogram> = Mutex::new(BTreeMap::new());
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

impl Metric {
    pub(crate) fn add(self, label: &'static str, amount: u64) {
        *COUNTERS.lock().entry(self).or_default().entry(label).or_default() += amount;
    }

    pub(crate) fn observe(self, label: &'static str, time: Duration) {
        let (mut all, seconds) = (HISTOGRAMS.lock(), time.as_secs_f64());
        let histogram = all.entry(self).or_default().entry(label).or_default();
        histogram.count += 1;
        histogram.sum += seconds;
        for (count, bound) in histogram.buckets.iter_mut().zip(BUCKETS) {
            *count += u64::from(seconds <= bound);
        }
    }
}

/// Records a call of the container runtime that began at `began` and has just ended.
pub(crate) fn runtime_operation(operation: &'static str, began: Instant, has_failed: bool) {
    OPERATIONS.add(operation, 1);
    OPERATION_ERRORS.add(operation, has_failed.into());
    OPERATION_TIME.observe(operation, began.elapsed());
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

/// The lines before a metric's samples.
pub(crate) fn header(name: &str, kind: &str, help: &str) -> String {
    format!("# HELP {name} {help}\n# TYPE {name} {kind}\n")
}

/// All counters and histograms but those of probes, in Prometheus' text format.
pub(crate) fn text() -> String {
    let mut text = String::new();
    for (Metric(name, help, label), series) in COUNTERS.lock().iter() {
        text += &header(name, "counter", help);
        text.extend(series.iter().map(|(value, count)| format!("{name}{{{label}=\"{value}\"}} {count}\n")));
    }
    for (Metric(name, help, label), series) in HISTOGRAMS.lock().iter() {
        text += &header(name, "histogram", help);
        for (value, Histogram { buckets, count, sum }) in series {
            let (before, own) = match label.is_empty() {
                true => Default::default(),
                false => (format!("{label}=\"{value}\","), format!("{{{label}=\"{value}\"}}")),
            };
            let bounds = BUCKETS.iter().map(f64::to_string).chain(["+Inf".to_owned()]);
            let counts = bounds.zip(buckets.iter().chain([count]));
            text.extend(counts.map(|(bound, count)| format!("{name}_bucket{{{before}le=\"{bound}\"}} {count}\n")));
            text += &format!("{name}_sum{own} {sum}\n{name}_count{own} {count}\n");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_are_in_the_text_format_and_those_of_probes_end_with_them() {
        let (labelled, plain) = (Metric("a_seconds", "A.", "kind"), Metric("b_seconds", "B.", ""));
        labelled.observe("x", Duration::from_secs(1));
        labelled.observe("x", Duration::from_secs(1000));
        plain.observe("", Duration::from_millis(500));
        Metric("c_total", "C.", "kind").add("y", 2);
        let text = text();
        for line in [
            "# TYPE a_seconds histogram",
            r#"a_seconds_bucket{kind="x",le="0.5"} 0"#,
            r#"a_seconds_bucket{kind="x",le="600"} 1"#,
            r#"a_seconds_bucket{kind="x",le="+Inf"} 2"#,
            r#"a_seconds_sum{kind="x"} 1001"#,
            r#"b_seconds_bucket{le="0.5"} 1"#,
            "b_seconds_count 1",
            r#"c_total{kind="y"} 2"#,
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

//! The controllers' metrics, under kube-controller-manager's names. They are shared by the whole process.

use std::sync::LazyLock;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use tokio::time::Instant;

type Labels = Vec<(&'static str, &'static str)>;
type Histograms = Family<Labels, Histogram, fn() -> Histogram>;

const MANAGER: &str = "kube-controller-manager";
/// The queues that upstream names differently from the controller.
const QUEUE_NAMES: [(&str, &str); 13] = [
    ("cluster_role_aggregation", "ClusterRoleAggregator"),
    ("cron_job", "cronjob"),
    ("daemon_set", "daemonset"),
    ("endpoints", "endpoint"),
    ("garbage_collector", "garbage_collector_attempt_to_delete"),
    ("pv_protection", "pvprotection"),
    ("pvc_protection", "pvcprotection"),
    ("replica_set", "replicaset"),
    ("replication_controller", "replicationmanager"),
    ("root_ca_publisher", "root_ca_cert_publisher"),
    ("service_account", "serviceaccount"),
    ("stateful_set", "statefulset"),
    ("ttl_after_finished", "ttl_jobs_to_delete"),
];

struct Metrics {
    leading: Family<Labels, Gauge>,
    running: Family<Labels, Gauge>,
    depth: Family<Labels, Gauge>,
    adds: Family<Labels, Counter>,
    retries: Family<Labels, Counter>,
    wait: Histograms,
    work: Histograms,
    reconciliations: Family<Labels, Counter>,
    reconciliation_time: Histograms,
}

static METRICS: LazyLock<Metrics> = LazyLock::new(|| Metrics {
    leading: Family::default(),
    running: Family::default(),
    depth: Family::default(),
    adds: Family::default(),
    retries: Family::default(),
    wait: Histograms::new_with_constructor(|| Histogram::new(exponential_buckets(1e-8, 10.0, 10))),
    work: Histograms::new_with_constructor(|| Histogram::new(exponential_buckets(1e-8, 10.0, 10))),
    reconciliations: Family::default(),
    reconciliation_time: Histograms::new_with_constructor(|| Histogram::new(exponential_buckets(0.001, 2.0, 15))),
});

/// Adds the controllers' metrics to a registry.
pub fn register_metrics(registry: &mut Registry) {
    let metrics = &*METRICS;
    // A master that has never led reports 0.
    drop(leader_gauges());
    registry.register("leader_election_master_status", "1 while this master leads", metrics.leading.clone());
    registry.register("running_managed_controllers", "1 for each controller that runs here", metrics.running.clone());
    registry.register("workqueue_depth", "Keys that wait for a worker", metrics.depth.clone());
    registry.register("workqueue_adds", "Keys that went through the queue", metrics.adds.clone());
    registry.register("workqueue_retries", "Keys that were queued again after a failure", metrics.retries.clone());
    registry.register("workqueue_queue_duration_seconds", "The time that a key waits", metrics.wait.clone());
    registry.register("workqueue_work_duration_seconds", "The time to process a key", metrics.work.clone());
    let autoscaler = registry.sub_registry_with_prefix("horizontal_pod_autoscaler_controller");
    autoscaler.register("reconciliations", "Reconciles of autoscalers", metrics.reconciliations.clone());
    autoscaler.register(
        "reconciliation_duration_seconds",
        "The time of one reconcile",
        metrics.reconciliation_time.clone(),
    );
}

/// Adds 1 to gauges until it is dropped.
pub(super) struct Raised(Vec<Gauge>);

impl Raised {
    fn new(gauges: Vec<Gauge>) -> Self {
        for gauge in &gauges {
            gauge.inc();
        }
        Self(gauges)
    }
}

impl Drop for Raised {
    fn drop(&mut self) {
        for gauge in &self.0 {
            gauge.dec();
        }
    }
}

/// The scheduler leads on the same master as the controllers.
fn leader_gauges() -> Vec<Gauge> {
    [MANAGER, "kube-scheduler"].map(|name| METRICS.leading.get_or_create(&vec![("name", name)]).clone()).into()
}

/// Says that this master leads.
pub(super) fn lead() -> Raised {
    Raised::new(leader_gauges())
}

/// The metrics of one work queue, looked up once.
pub(super) struct QueueMetrics {
    /// Locked while the depth is read, or a worker could overwrite a later one, and an empty queue would seem stuck.
    depth: Mutex<Gauge>,
    adds: Counter,
    retries: Counter,
    wait: Histogram,
    work: Histogram,
    _running: Raised,
}

impl QueueMetrics {
    pub(super) fn new(name: &'static str) -> Self {
        let queue = QUEUE_NAMES.iter().find(|(own, _)| *own == name).map_or(name, |(_, upstream)| *upstream);
        let labels = vec![("name", queue)];
        let running = METRICS.running.get_or_create(&vec![("manager", MANAGER), ("name", name)]).clone();
        Self {
            depth: Mutex::new(METRICS.depth.get_or_create(&labels).clone()),
            adds: METRICS.adds.get_or_create(&labels).clone(),
            retries: METRICS.retries.get_or_create(&labels).clone(),
            wait: METRICS.wait.get_or_create(&labels).clone(),
            work: METRICS.work.get_or_create(&labels).clone(),
            _running: Raised::new(vec![running]),
        }
    }

    /// A worker has taken a key, and `depth` others wait.
    pub(super) fn begin(&self, waited: Duration, depth: impl FnOnce() -> usize) -> Instant {
        self.wait.observe(waited.as_secs_f64());
        self.adds.inc();
        self.depth.lock().set(i64::try_from(depth()).unwrap_or(i64::MAX));
        Instant::now()
    }

    pub(super) fn end(&self, began: Instant) {
        self.work.observe(began.elapsed().as_secs_f64());
    }

    pub(super) fn retry(&self) {
        self.retries.inc();
    }
}

impl Drop for QueueMetrics {
    fn drop(&mut self) {
        self.depth.get_mut().set(0);
    }
}

pub(super) fn autoscaler_reconciled(action: &'static str, failed: bool, took: Duration) {
    let labels = vec![("action", action), ("error", if failed { "internal" } else { "none" })];
    METRICS.reconciliations.get_or_create(&labels).inc();
    METRICS.reconciliation_time.get_or_create(&labels).observe(took.as_secs_f64());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_other_worker_sets_the_depth_while_one_reads_it() {
        let metrics = QueueMetrics::new("depth_test");
        metrics.begin(Duration::ZERO, || usize::from(metrics.depth.is_locked()));
        assert_eq!(metrics.depth.lock().get(), 1);
    }
}

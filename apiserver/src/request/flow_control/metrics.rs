//! The metrics of flow control, under Kubernetes' names.

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
    registry::Registry,
};

use super::level::{Rejection, Snapshot};

const SECONDS: [f64; 13] = [0.0, 0.005, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 15.0, 30.0];
const LIMITS: [(&str, &str); 4] = [
    ("nominal_limit_seats", "Seats of a priority level by its shares"),
    ("lower_limit_seats", "Seats that a priority level never lends"),
    ("upper_limit_seats", "Seats that a priority level can have by borrowing"),
    ("current_limit_seats", "Seats that a priority level has now"),
];

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfLevel {
    priority_level: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfSchema {
    flow_schema: String,
    priority_level: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Rejected {
    flow_schema: String,
    priority_level: String,
    reason: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Waited {
    execute: &'static str,
    flow_schema: String,
    priority_level: String,
}

type Histograms<Labels> = Family<Labels, Histogram, fn() -> Histogram>;

pub(super) struct Metrics {
    dispatched: Family<OfSchema, Counter>,
    rejected: Family<Rejected, Counter>,
    in_queue: Family<OfSchema, Gauge>,
    seats_in_queue: Family<OfSchema, Gauge>,
    executing: Family<OfSchema, Gauge>,
    seats: Family<OfSchema, Gauge>,
    wait: Histograms<Waited>,
    execution: Histograms<OfSchema>,
    limits: [Family<OfLevel, Gauge>; 4],
}

/// The series of one FlowSchema, looked up once.
pub(super) struct SchemaMetrics {
    pub(super) dispatched: Counter,
    pub(super) in_queue: Gauge,
    pub(super) seats_in_queue: Gauge,
    pub(super) executing: Gauge,
    pub(super) seats: Gauge,
    pub(super) wait: Histogram,
    pub(super) execution: Histogram,
    labels: OfSchema,
    rejected: Family<Rejected, Counter>,
    waits: Histograms<Waited>,
}

/// Adds to a gauge until dropped.
pub(super) struct Raised<'a>(&'a Gauge, i64);

impl<'a> Raised<'a> {
    pub(super) fn by(gauge: &'a Gauge, amount: usize) -> Self {
        let amount = i64::try_from(amount).unwrap_or_default();
        gauge.inc_by(amount);
        Self(gauge, amount)
    }
}

impl Drop for Raised<'_> {
    fn drop(&mut self) {
        self.0.dec_by(self.1);
    }
}

impl Metrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let histogram: fn() -> Histogram = || Histogram::new(SECONDS);
        let metrics = Self {
            dispatched: Family::default(),
            rejected: Family::default(),
            in_queue: Family::default(),
            seats_in_queue: Family::default(),
            executing: Family::default(),
            seats: Family::default(),
            wait: Family::new_with_constructor(histogram),
            execution: Family::new_with_constructor(histogram),
            limits: Default::default(),
        };
        let registry = registry.sub_registry_with_prefix("apiserver_flowcontrol");
        registry.register("dispatched_requests", "Requests that began to execute", metrics.dispatched.clone());
        registry.register("rejected_requests", "Requests that flow control rejected", metrics.rejected.clone());
        registry.register("current_inqueue_requests", "Requests that wait in a queue", metrics.in_queue.clone());
        registry.register("current_inqueue_seats", "Seats that requests wait for", metrics.seats_in_queue.clone());
        registry.register("current_executing_requests", "Requests that execute", metrics.executing.clone());
        registry.register("current_executing_seats", "Seats that requests hold", metrics.seats.clone());
        registry.register("request_wait_duration_seconds", "Time spent in a queue", metrics.wait.clone());
        registry.register("request_execution_seconds", "Time that seats were held", metrics.execution.clone());
        for ((name, help), family) in LIMITS.into_iter().zip(&metrics.limits) {
            registry.register(name, help, family.clone());
        }
        metrics
    }

    pub(super) fn of_schema(&self, schema: &str, level: &str) -> SchemaMetrics {
        let labels = OfSchema { flow_schema: schema.to_owned(), priority_level: level.to_owned() };
        SchemaMetrics {
            dispatched: self.dispatched.get_or_create(&labels).clone(),
            in_queue: self.in_queue.get_or_create(&labels).clone(),
            seats_in_queue: self.seats_in_queue.get_or_create(&labels).clone(),
            executing: self.executing.get_or_create(&labels).clone(),
            seats: self.seats.get_or_create(&labels).clone(),
            wait: self.wait.get_or_create(&labels.waited("true")).clone(),
            execution: self.execution.get_or_create(&labels).clone(),
            rejected: self.rejected.clone(),
            waits: self.wait.clone(),
            labels: labels.clone(),
        }
    }

    pub(super) fn observe(&self, levels: &[Snapshot]) {
        // Drops the series of deleted levels.
        self.limits.iter().for_each(Family::clear);
        for Snapshot { name, seats, .. } in levels {
            for (family, seats) in self.limits.iter().zip([seats.nominal, seats.lower, seats.upper, seats.current]) {
                let labels = OfLevel { priority_level: name.clone() };
                family.get_or_create(&labels).set(i64::try_from(seats).unwrap_or(i64::MAX));
            }
        }
    }
}

impl OfSchema {
    fn waited(&self, execute: &'static str) -> Waited {
        Waited { execute, flow_schema: self.flow_schema.clone(), priority_level: self.priority_level.clone() }
    }
}

impl SchemaMetrics {
    pub(super) fn count_rejection(&self, reason: &'static str) {
        let OfSchema { flow_schema, priority_level } = self.labels.clone();
        self.rejected.get_or_create(&Rejected { flow_schema, priority_level, reason }).inc();
    }

    pub(super) fn waited_in_vain(&self, seconds: f64) {
        self.waits.get_or_create(&self.labels.waited("false")).observe(seconds);
    }
}

impl Rejection {
    /// The label `reason`.
    pub(super) fn reason(self) -> &'static str {
        match self {
            Self::ConcurrencyLimit => "concurrency-limit",
            Self::QueueFull => "queue-full",
            Self::TimeOut => "time-out",
            Self::Cancelled => "cancelled",
        }
    }
}

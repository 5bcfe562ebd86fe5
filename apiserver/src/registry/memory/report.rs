//! The use of the budget and its largest causes, for `kontiki status`, `kontiki doctor` and `/metrics`.

use std::{cmp::Reverse, fmt, sync::Arc};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, gauge::ConstGauge},
};
use serde::{Deserialize, Serialize};
use store::Store;

use super::Memory;

/// How many of the largest accounts and of the fastest writers are named.
const CAUSES: usize = 5;
/// An account counts as full when an object of this size would be refused.
const LARGE_OBJECT: u64 = 1 << 20;

/// What one master knows about the use of the memory budget. All sizes are in bytes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MemoryReport {
    /// This master's budget.
    pub budget: u64,
    /// The smallest master's, which decides for the store.
    pub smallest_budget: u64,
    /// What all objects take.
    pub objects: u64,
    /// What they may take.
    pub objects_limit: u64,
    /// What old versions take.
    pub history: u64,
    /// What they may take.
    pub history_limit: u64,
    /// The largest groups of objects, from the largest down.
    pub largest: Vec<(String, u64)>,
    /// This master's clients that replace the most bytes a second, from the fastest down.
    pub writers: Vec<(String, u64)>,
    /// What needs attention, each with its fix.
    pub problems: Vec<(String, String)>,
    /// How many of the problems are full groups of objects, and how many are throttled writers.
    #[serde(skip)]
    refused: (u64, u64),
}

impl MemoryReport {
    /// Where each master serves its report.
    pub const PATH: &str = "/debug/memory_budget";

    /// The use in one line.
    pub fn summary(&self) -> String {
        let [objects, limit, history, budget] =
            [self.objects, self.objects_limit, self.history, self.smallest_budget].map(size);
        let largest = self.largest.first().map(|(name, bytes)| format!("; the largest are {name} ({})", size(*bytes)));
        let largest = largest.unwrap_or_default();
        format!("objects take {objects} of {limit} and history {history}, in a budget of {budget}{largest}")
    }
}

/// A size for people.
pub(super) fn size(bytes: u64) -> String {
    if bytes < 4 << 20 { format!("{} KiB", bytes >> 10) } else { format!("{} MiB", bytes >> 20) }
}

fn largest(all: impl Iterator<Item = (impl ToString, u64)>) -> Vec<(String, u64)> {
    let mut all: Vec<_> = all.collect();
    all.sort_by_key(|(_, bytes)| Reverse(*bytes));
    all.into_iter().take(CAUSES).map(|(name, bytes)| (name.to_string(), bytes)).collect()
}

/// The controllers and the scheduler only carry out what users ask for, such as a namespace's deletion. They have no loop to stop.
fn is_built_in(writer: &str) -> bool {
    ["system:kube-controller-manager ", "system:kube-scheduler "].iter().any(|user| writer.starts_with(user))
}

impl Memory {
    /// `None` without a budget.
    pub(crate) fn report(&self, store: &Store) -> Option<MemoryReport> {
        let (mut state, view) = (self.state.get()?.lock(), store.view());
        state.follow(&view);
        let (objects, limits, writers) = (state.usage.total(), state.limits, largest(state.churn.rates()));
        let mut problems = Vec::new();
        let mut note = |message: String, fix: &str| {
            problems.push((message, format!("{fix}, or {}", super::record::remedy(state.own, limits, store))));
        };
        if limits.objects > limits.object_share() {
            let share = size(limits.object_share());
            let message = format!(
                "the objects are too large for the budget, which gives them {share}; they have extra room for now"
            );
            note(message, "delete objects");
        } else if state.is_tight() {
            note("objects take more than two thirds of their memory".to_owned(), "delete objects");
        }
        let full = state
            .usage
            .accounts()
            .filter(|(account, held)| held.recent + LARGE_OBJECT > state.allowance(*account, LARGE_OBJECT, false));
        let full = largest(full.map(|(account, held)| (account, held.bytes)));
        let throttled = largest(state.churn.throttled().filter(|(writer, _)| !is_built_in(writer)));
        let refused = (full.len() as u64, throttled.len() as u64);
        for (account, bytes) in full {
            note(format!("{account} take {}, and more of them are refused", size(bytes)), "delete some");
        }
        for (writer, _) in throttled {
            note(format!("the writes of {writer} are throttled"), "stop that client's loop");
        }
        if self.machine.get().is_some_and(|machine| state.own.budget >= *machine) {
            let budget = size(state.own.budget);
            let message = format!(
                "a master's budget is all {budget} of its machine, so the kernel may kill it or its pods first"
            );
            problems.push((message, "lower --memory-budget, or give the machine more memory".to_owned()));
        }
        Some(MemoryReport {
            budget: state.own.budget,
            smallest_budget: limits.budget,
            objects,
            objects_limit: limits.objects,
            history: state.usage.history(&view),
            history_limit: state.history_limit(),
            largest: largest(state.usage.accounts().map(|(account, held)| (account, held.bytes))),
            writers,
            problems,
            refused,
        })
    }
}

/// The report as gauges.
pub(crate) struct Gauges(pub(crate) Arc<Memory>, pub(crate) Store);

impl fmt::Debug for Gauges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Gauges")
    }
}

impl Collector for Gauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(report) = self.0.report(&self.1) else { return Ok(()) };
        let mut gauge = |name: &str, help: &str, values: &[(&str, u64)]| {
            let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            values.iter().try_for_each(|(of, bytes)| {
                // The encoder does not escape a label, and a key from the etcd port may hold anything.
                let of = of.replace(['"', '\\', '\n'], "?");
                ConstGauge::new(bytes.cast_signed()).encode(metric.encode_family(&[("of", of.as_str())])?)
            })
        };
        let limits = [("master", report.budget), ("objects", report.objects_limit), ("history", report.history_limit)];
        gauge("kontiki_memory_limit_bytes", "The memory budget, and the store's shares of it", &limits)?;
        let used = [("objects", report.objects), ("history", report.history)];
        gauge("kontiki_memory_used_bytes", "What the store takes of its shares", &used)?;
        let refused = [("objects", report.refused.0), ("writers", report.refused.1)];
        gauge(
            "kontiki_memory_refused",
            "Groups of objects that may not grow, and throttled writers; up to 5",
            &refused,
        )?;
        let largest: Vec<_> = report.largest.iter().map(|(name, bytes)| (name.as_str(), *bytes)).collect();
        gauge("kontiki_memory_largest_bytes", "The largest groups of objects", &largest)
    }
}

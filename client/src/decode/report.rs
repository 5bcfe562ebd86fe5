//! Reports the objects that this process skips: a log line, a counter and an Event, once for each version of an object.
//!
//! The state is process-wide, like the log: objects are decoded in pure functions, which have no recorder at hand.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use k8s_openapi::api::core::v1::ObjectReference;
use parking_lot::Mutex;
use tokio::sync::broadcast::{self, error::RecvError};

use crate::event_recorder::{Event, EventRecorder};
use crate::exposition::{Exposition, Kind};

/// The name of the counter, without `_total`.
pub const METRIC: &str = "kontiki_unreadable_objects";
/// What it counts.
pub const METRIC_HELP: &str = "Versions of objects that a component could not read and skipped";
/// Its label.
pub const METRIC_LABEL: &str = "kind";

/// Beyond this many, all are forgotten and may be reported again.
const REMEMBERED_MAX: usize = 4096;
/// Events waiting for their recorder; the oldest are dropped.
const EVENTS_MAX: usize = 64;
/// A decoding error may quote the object.
const WHY_CHARS_MAX: usize = 256;

#[derive(Default)]
struct Reported {
    counts: BTreeMap<String, u64>,
    /// Kind, namespace, name and resource version.
    versions: BTreeSet<[Option<String>; 4]>,
}

static REPORTED: LazyLock<Mutex<Reported>> = LazyLock::new(Mutex::default);
static EVENTS: LazyLock<broadcast::Sender<Event>> = LazyLock::new(|| broadcast::Sender::new(EVENTS_MAX));

pub(super) fn report(about: ObjectReference, why: &str) {
    let kind = about.kind.clone().unwrap_or_default();
    let mut reported = REPORTED.lock();
    if reported.versions.len() >= REMEMBERED_MAX {
        reported.versions.clear();
    }
    let version = [&about.kind, &about.namespace, &about.name, &about.resource_version].map(Clone::clone);
    if !reported.versions.insert(version) {
        return;
    }
    *reported.counts.entry(kind.clone()).or_default() += 1;
    drop(reported);
    let why: String = why.chars().take(WHY_CHARS_MAX).collect();
    let (namespace, name) = (about.namespace.as_deref(), about.name.as_deref());
    tracing::error!(kind, namespace, name, why, "skipping an object that cannot be read");
    let message = format!("Skipped until it is changed or deleted, because it cannot be read: {why}");
    // Nobody listens on a master that does not lead; the leader reads the same object.
    drop(EVENTS.send(Event::warning(about, "UnreadableObject", message)));
}

/// Records an Event for each object that this process skips from this call on. Runs until it is dropped.
pub fn record_events(recorder: EventRecorder) -> impl Future<Output = ()> + Send + 'static {
    let mut events = EVENTS.subscribe();
    async move {
        loop {
            match events.recv().await {
                Ok(event) => recorder.record(event),
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            }
        }
    }
}

/// The values of [`METRIC`], by kind.
pub fn counts() -> Vec<(String, u64)> {
    REPORTED.lock().counts.iter().map(|(kind, count)| (kind.clone(), *count)).collect()
}

/// [`METRIC`] in Prometheus' text format.
pub fn metrics_text() -> String {
    let mut out = Exposition::default();
    let family = out.family(&format!("{METRIC}_total"), Kind::Counter, METRIC_HELP);
    for (kind, count) in counts() {
        family.add(&[(METRIC_LABEL, &kind)], count);
    }
    out.finish()
}

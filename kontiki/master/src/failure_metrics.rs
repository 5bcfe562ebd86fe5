//! Metrics for alerts on whatever of Kontiki's own work fails, such as the backups of a claim or the renewal of a certificate.
//!
//! Each master follows the objects in its own replica, so all report the same, whichever leads. They read the state that
//! `kontiki why` reads. A series ends with its object. Only the gauges for the quorum are each master's own view.

use std::{collections::BTreeMap, fmt, pin::pin, sync::Arc};

use anyhow::{Context as _, Result};
use apimachinery::stored::StoredObject;
use apiserver::{ApiServer, SourceEvent};
use futures_util::StreamExt as _;
use parking_lot::Mutex;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, gauge::ConstGauge},
};
use store::Store;

mod acme_status;
mod certificates;
mod not_ready;
mod quorum;
mod rehearsals;
mod volume_backups;

/// A gauge's name and help text.
pub(crate) type Gauge = (&'static str, &'static str);
/// The names and values of the labels of one series.
type Labels = Vec<(&'static str, String)>;

/// Registers the gauges, and keeps them up to date until the API shuts down.
pub(crate) async fn run(api: ApiServer, store: Store) -> Result<()> {
    quorum::register(&api, store);
    tokio::try_join!(volume_backups::run(&api), certificates::run(&api), not_ready::run(&api), rehearsals::run(&api))?;
    Ok(())
}

/// What a collector keeps of the objects of one resource.
#[derive(Clone, Debug)]
pub(crate) struct Summaries<T> {
    /// The keys are the namespaces and names of the objects.
    by_object: Arc<Mutex<BTreeMap<(String, String), T>>>,
    /// It returns `None` for an object that has no series.
    summarise: fn(&StoredObject) -> Option<T>,
}

impl<T> Summaries<T> {
    pub(crate) fn new(summarise: fn(&StoredObject) -> Option<T>) -> Self {
        Self { by_object: Arc::default(), summarise }
    }

    /// Keeps the summaries up to date until the API shuts down.
    pub(crate) async fn follow(&self, api: &ApiServer, group: &str, plural: &str) -> Result<()> {
        let items = api.local_source(group, "v1", plural, Vec::new());
        let mut items = pin!(items.with_context(|| format!("{plural} are unknown"))?);
        while let Some(item) = items.next().await {
            if let Some(event) = item.into_event() {
                self.apply(&event);
            }
        }
        Ok(())
    }

    /// How many objects have a summary.
    pub(crate) fn count(&self) -> usize {
        self.by_object.lock().len()
    }

    fn apply(&self, event: &SourceEvent) {
        let key = |object: &StoredObject| (object.header().namespace.to_string(), object.header().name.to_string());
        let entry = |object: &Arc<StoredObject>| Some((key(object), (self.summarise)(object)?));
        let (gone, new) = match event {
            SourceEvent::Reset(objects, _) => (None, Vec::from_iter(objects.iter().filter_map(entry))),
            SourceEvent::Applied(object) => (Some(key(object)), Vec::from_iter(entry(object))),
            SourceEvent::Deleted(object, _) => (Some(key(object)), Vec::new()),
        };
        let mut all = self.by_object.lock();
        match gone {
            Some(key) => drop(all.remove(&key)),
            None => all.clear(),
        }
        all.extend(new);
    }
}

/// A collector that is a function.
struct Computed<F>(F);

impl<F> fmt::Debug for Computed<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Computed")
    }
}

impl<F: Fn(DescriptorEncoder<'_>) -> fmt::Result + Send + Sync + 'static> Collector for Computed<F> {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        (self.0)(encoder)
    }
}

/// Has `encode` compute its metrics whenever `/metrics` is read.
pub(crate) fn on_scrape(
    api: &ApiServer,
    encode: impl Fn(DescriptorEncoder<'_>) -> fmt::Result + Send + Sync + 'static,
) {
    api.add_metrics(|registry| registry.register_collector(Box::new(Computed(encode))));
}

/// The encoder does not escape a label.
pub(crate) fn label(text: &str) -> String {
    text.replace(['"', '\\', '\n'], "?")
}

pub(crate) fn encode_gauge(
    encoder: &mut DescriptorEncoder<'_>,
    (name, help): Gauge,
    series: impl IntoIterator<Item = (Labels, i64)>,
) -> fmt::Result {
    let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (labels, value) in series {
        ConstGauge::new(value).encode(metric.encode_family(&labels)?)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use prometheus_client::{encoding::text::encode, registry::Registry};
    use serde_json::Value;

    use super::*;

    pub(super) fn stored(object: &Value) -> Arc<StoredObject> {
        Arc::new(StoredObject::from_json(object.to_string().into(), 1, &[]).unwrap())
    }

    pub(super) fn series(collector: &(impl Collector + Clone)) -> Vec<String> {
        let (mut registry, mut text) = (Registry::default(), String::new());
        registry.register_collector(Box::new(collector.clone()));
        encode(&mut text, &registry).unwrap();
        text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
    }
}

//! A family of metrics whose series can be removed when what they describe is gone.

use std::{collections::HashSet, hash::Hash, sync::Arc};

use parking_lot::Mutex;
use prometheus_client::metrics::family::Family;

/// A [`Family`] with a list of its label sets, which it does not reveal itself.
#[derive(Clone)]
pub(super) struct Series<L, M> {
    family: Family<L, M>,
    /// Locked before the family, and only to add or remove a series.
    labels: Arc<Mutex<HashSet<L>>>,
}

impl<L: Clone + Eq + Hash, M> Series<L, M> {
    pub(super) fn new(constructor: fn() -> M) -> Self {
        Self { family: Family::new_with_constructor(constructor), labels: Arc::default() }
    }

    /// For the registry.
    pub(super) fn family(&self) -> Family<L, M> {
        self.family.clone()
    }

    /// Uses the series with these labels, which is created if there is none.
    pub(super) fn with<T>(&self, labels: &L, change: impl FnOnce(&M) -> T) -> T {
        if let Some(metric) = self.family.get(labels) {
            return change(&metric);
        }
        let mut known = self.labels.lock();
        known.insert(labels.clone());
        change(&self.family.get_or_create(labels))
    }

    /// Removes all other series.
    pub(super) fn retain(&self, keep: impl Fn(&L) -> bool) {
        for gone in self.labels.lock().extract_if(|labels| !keep(labels)) {
            self.family.remove(&gone);
        }
    }
}

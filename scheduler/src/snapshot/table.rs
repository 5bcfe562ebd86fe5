//! A map whose entries can also be found by anchor: pods by what selects them, selectors by the pods they may select.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::selectors::{Anchor, PodSelector};

/// When choosing among anchors, all with this many entries count as equally common.
const COMMON: usize = 64;

#[derive(Clone, Debug)]
pub(super) struct Table<K, V> {
    ids: BTreeMap<Arc<K>, u64>,
    rows: BTreeMap<u64, Row<K, V>>,
    index: BTreeSet<(Anchor, u64)>,
    next_id: u64,
}

#[derive(Clone, Debug)]
struct Row<K, V> {
    key: Arc<K>,
    value: V,
    anchors: Vec<Anchor>,
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Self { ids: BTreeMap::new(), rows: BTreeMap::new(), index: BTreeSet::new(), next_id: 0 }
    }
}

impl<K: Ord, V> Table<K, V> {
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.rows.get_mut(self.ids.get(key)?).map(|row| &mut row.value)
    }

    /// Adds or replaces an entry.
    pub(super) fn insert(&mut self, key: K, anchors: Vec<Anchor>, value: V) {
        self.remove(&key);
        let (id, key) = (self.next_id, Arc::new(key));
        self.next_id += 1;
        self.index.extend(anchors.iter().map(|anchor| (*anchor, id)));
        self.ids.insert(key.clone(), id);
        self.rows.insert(id, Row { key, value, anchors });
    }

    pub(super) fn remove(&mut self, key: &K) {
        let Some(id) = self.ids.remove(key) else { return };
        for anchor in self.rows.remove(&id).into_iter().flat_map(|row| row.anchors) {
            self.index.remove(&(anchor, id));
        }
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&K, &V) -> bool) {
        let dropped = self.rows.values().filter(|row| !keep(&row.key, &row.value));
        for key in dropped.map(|row| row.key.clone()).collect::<Vec<_>>() {
            self.remove(&key);
        }
    }

    /// The selector's set of anchors under which this table has the fewest entries.
    pub(super) fn rarest(&self, selector: &PodSelector) -> Vec<Anchor> {
        let sets = selector.anchor_sets().into_iter();
        sets.min_by_key(|anchors| self.ids_under(anchors).take(COMMON).count()).unwrap_or_default()
    }

    /// The entries that have one of the anchors, each once.
    pub(super) fn find(&self, anchors: &[Anchor]) -> impl Iterator<Item = (&K, &V)> + use<'_, K, V> {
        let ids: BTreeSet<u64> = self.ids_under(anchors).collect();
        ids.into_iter().filter_map(|id| self.rows.get(&id)).map(|row| (&*row.key, &row.value))
    }

    /// Lets `change` modify what [`Table::find`] finds.
    pub(super) fn update(&mut self, anchors: &[Anchor], mut change: impl FnMut(&K, &mut V)) {
        for id in self.ids_under(anchors).collect::<BTreeSet<u64>>() {
            if let Some(row) = self.rows.get_mut(&id) {
                change(&row.key, &mut row.value);
            }
        }
    }

    fn ids_under(&self, anchors: &[Anchor]) -> impl Iterator<Item = u64> {
        anchors.iter().flat_map(|anchor| self.index.range((*anchor, 0)..=(*anchor, u64::MAX))).map(|(_, id)| *id)
    }
}

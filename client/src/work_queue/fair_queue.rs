//! The ready keys of a work queue: first in, first out within a namespace, and round-robin between namespaces.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tokio::time::Instant;

pub(super) struct FairQueue<T> {
    namespace: fn(&T) -> Arc<str>,
    /// How many keys of one namespace may be out at a time.
    workers: usize,
    waiting: BTreeMap<Arc<str>, VecDeque<T>>,
    /// The namespaces that have keys waiting.
    order: VecDeque<Arc<str>>,
    /// The namespace of each key that is out.
    busy: Vec<Arc<str>>,
    paused: BTreeMap<Arc<str>, Instant>,
}

impl<T> FairQueue<T> {
    pub(super) fn new(namespace: fn(&T) -> Arc<str>, workers: usize) -> Self {
        Self {
            namespace,
            workers,
            waiting: BTreeMap::new(),
            order: VecDeque::new(),
            busy: Vec::new(),
            paused: BTreeMap::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    pub(super) fn has_next(&self) -> bool {
        self.order.iter().any(|namespace| self.is_open(namespace))
    }

    /// Whether the key's namespace may take a turn now.
    pub(super) fn admits(&self, key: &T) -> bool {
        self.is_open(&(self.namespace)(key))
    }

    fn is_open(&self, namespace: &Arc<str>) -> bool {
        !self.paused.contains_key(namespace)
            && self.busy.iter().filter(|busy| *busy == namespace).count() < self.workers
    }

    pub(super) fn push_back(&mut self, key: T) {
        let namespace = (self.namespace)(&key);
        let keys = self.waiting.entry(namespace.clone()).or_default();
        if keys.is_empty() {
            self.order.push_back(namespace);
        }
        keys.push_back(key);
    }

    pub(super) fn pop_front(&mut self) -> Option<T> {
        let next = self.order.iter().position(|namespace| self.is_open(namespace))?;
        let namespace = self.order.remove(next)?;
        let keys = self.waiting.get_mut(&namespace)?;
        let key = keys.pop_front();
        if keys.is_empty() {
            self.waiting.remove(&namespace);
        } else {
            self.order.push_back(namespace.clone());
        }
        self.busy.push(namespace);
        key
    }

    pub(super) fn done(&mut self, key: &T) {
        let namespace = (self.namespace)(key);
        if let Some(index) = self.busy.iter().position(|busy| *busy == namespace) {
            self.busy.swap_remove(index);
        }
    }

    pub(super) fn pause(&mut self, key: &T, until: Instant) {
        let end = self.paused.entry((self.namespace)(key)).or_insert(until);
        *end = until.max(*end);
    }

    pub(super) fn resume(&mut self, now: Instant) {
        self.paused.retain(|_, until| *until > now);
    }

    pub(super) fn next_resume(&self) -> Option<Instant> {
        self.paused.values().min().copied()
    }
}

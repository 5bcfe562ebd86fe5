//! The active pods. Higher priorities come first; within one, namespaces take turns, each with its oldest pod.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::time::Instant;

use super::Queued;

#[derive(Default)]
pub(super) struct Active {
    /// By priority and namespace.
    lanes: BTreeMap<(i32, Arc<str>), Lane>,
    /// The namespace of each lane, by priority and turn.
    order: BTreeMap<(Reverse<i32>, u64), Arc<str>>,
    turns: u64,
    len: usize,
    /// The namespaces that take no turn, and until when.
    pub(super) paused: BTreeMap<Arc<str>, Instant>,
}

struct Lane {
    turn: u64,
    /// Arrival and uid.
    pods: BTreeSet<(u64, Box<str>)>,
}

impl Active {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn insert(&mut self, pod: &Queued) {
        let lane = self.lanes.entry((pod.priority, pod.key.namespace.clone())).or_insert_with(|| {
            self.turns += 1;
            self.order.insert((Reverse(pod.priority), self.turns), pod.key.namespace.clone());
            Lane { turn: self.turns, pods: BTreeSet::new() }
        });
        self.len += usize::from(lane.pods.insert((pod.arrival, pod.uid.clone())));
    }

    pub(super) fn remove(&mut self, pod: &Queued) {
        let key = (pod.priority, pod.key.namespace.clone());
        let Some(lane) = self.lanes.get_mut(&key) else { return };
        self.len -= usize::from(lane.pods.remove(&(pod.arrival, pod.uid.clone())));
        if lane.pods.is_empty() {
            self.order.remove(&(Reverse(pod.priority), lane.turn));
            self.lanes.remove(&key);
        }
    }

    /// The uid of the next pod.
    pub(super) fn pop(&mut self, now: Instant) -> Option<Box<str>> {
        self.paused.retain(|_, until| *until > now);
        let (&(priority, turn), _) = self.order.iter().find(|(_, namespace)| !self.paused.contains_key(*namespace))?;
        let key = (priority.0, self.order.remove(&(priority, turn))?);
        let lane = self.lanes.get_mut(&key)?;
        let (_, uid) = lane.pods.pop_first()?;
        self.len -= 1;
        if lane.pods.is_empty() {
            self.lanes.remove(&key);
        } else {
            self.turns += 1;
            lane.turn = self.turns;
            self.order.insert((priority, lane.turn), key.1);
        }
        Some(uid)
    }
}

//! Limits the tasks that a node has at one time, so that namespaces take turns.
//!
//! Each namespace has two lanes on a node: one for its backups, and one for its restores and copies. A task that gets no place waits
//! with its claim, where it costs the node nothing. One that has a place keeps it until it is done.

use std::collections::{BTreeMap, BTreeSet};

use kontiki_api::local_storage::SNAPSHOT_PREFIX;
use kontiki_api::node_storage::{CopyTask, NodeStorageStatus, RestoreTask, Task};

use super::claims::REPEAT;
use super::{NodePlan, about};
use crate::framework::caches::resources::{PERSISTENT_VOLUME_CLAIMS, VOLUME_SNAPSHOTS};
use crate::framework::plan::normal;
use crate::shared::storage_objects::get;

/// The tasks of a lane that have not failed. The node runs one of them, and the rest keep it busy.
const LANE_ACTIVE_MAX: usize = 8;
/// The same with those that fail. Two full lanes leave room among the 48 errors and successes that a node reports.
const LANE_MAX: usize = 16;
/// From this many tasks on, only an empty lane gets another.
const CROWDED: usize = 200;
/// From this many on, only an empty lane of backups does.
const BACKUPS_ONLY: usize = 400;
/// So many of the largest tasks fit into a NodeStorage.
const TASKS_MAX: usize = 800;
/// So many of a namespace's waiting objects get an Event each minute. More would crowd out the Events of others.
const EVENTS_MAX: usize = 32;

/// A namespace, and whether the lane is that of its backups.
type Lane = (String, bool);

fn lane_of(task: &Task) -> Lane {
    (task.namespace().to_owned(), matches!(task, Task::Backup(_)))
}

#[derive(Default)]
struct Load {
    all: usize,
    active: usize,
}

/// The places on one node.
#[derive(Default)]
pub(super) struct Turns {
    /// The keys of the tasks that have a place.
    placed: BTreeSet<String>,
    lanes: BTreeMap<Lane, Load>,
    /// The tasks that have got none, by namespace.
    waiting: BTreeMap<String, Vec<Task>>,
}

impl Turns {
    /// In an overfilled lane, the tasks that the node has come to keep their places first.
    pub(super) fn new(given: BTreeMap<String, Task>, report: Option<&NodeStorageStatus>) -> Self {
        let error_of = |key: &str| Some(report?.outcomes.get(key)?.error.is_some());
        let mut given = Vec::from_iter(given.into_iter().filter(|(_, task)| !matches!(task, Task::Rehearse(_))));
        given.sort_by_key(|(key, _)| error_of(key) != Some(false));
        let mut turns = Self::default();
        for (key, task) in given {
            let load = turns.lanes.entry(lane_of(&task)).or_default();
            if load.all < LANE_MAX {
                load.all += 1;
                load.active += usize::from(error_of(&key) != Some(true));
                turns.placed.insert(key);
            }
        }
        turns
    }

    /// Whether the task has a place, or gets one now.
    pub(super) fn admit(&mut self, key: &str, task: &Task) -> bool {
        if self.placed.contains(key) {
            return true;
        }
        let load = self.lanes.entry(lane_of(task)).or_default();
        let limit = match (load.all, task) {
            (0, Task::Backup(_)) => TASKS_MAX,
            (0, _) => BACKUPS_ONLY,
            _ => CROWDED,
        };
        if load.all >= LANE_MAX || load.active >= LANE_ACTIVE_MAX || self.placed.len() >= limit {
            self.waiting.entry(task.namespace().to_owned()).or_default().push(task.clone());
            return false;
        }
        (load.all, load.active) = (load.all + 1, load.active + 1);
        self.placed.insert(key.to_owned())
    }

    pub(super) fn waiting(&self) -> impl Iterator<Item = &Task> {
        self.waiting.values().flatten()
    }

    pub(super) fn has_place(&self, key: &str) -> bool {
        self.placed.contains(key)
    }
}

impl NodePlan<'_> {
    /// Gives the waiting claims and snapshots an Event. If a namespace has many, each minute is the turn of some.
    pub(super) fn tell_waiting(&mut self) {
        let minute = usize::try_from(self.now.as_second().unsigned_abs() / REPEAT.as_secs()).unwrap_or_default();
        let message = format!(
            "Waiting for its turn on node {}, which takes only a few of a namespace's backups, restores and copies at a time",
            self.name
        );
        for (namespace, tasks) in &self.turns.waiting {
            let group = minute % tasks.len().div_ceil(EVENTS_MAX);
            for task in tasks.iter().skip(group * EVENTS_MAX).take(EVENTS_MAX) {
                let (name, is_snapshot) = match task {
                    Task::Backup(task) => (task.repository.claim.as_str(), false),
                    Task::Copy(CopyTask { to, .. }) | Task::Restore(RestoreTask { to, .. }) => {
                        (to.claim.rsplit('/').next().unwrap_or_default(), to.handle.starts_with(SNAPSHOT_PREFIX))
                    }
                    _ => continue,
                };
                let resource = if is_snapshot { VOLUME_SNAPSHOTS } else { PERSISTENT_VOLUME_CLAIMS };
                let object = get(self.caches, &resource, namespace, name);
                self.plan.events.extend(object.map(|object| normal(&about(&object), "WaitingForTurn", &message)));
            }
            self.plan.wake(REPEAT);
        }
    }
}

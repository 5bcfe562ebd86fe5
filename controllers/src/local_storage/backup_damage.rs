//! Damage in a claim's repository, which annotations of its volume record.
//!
//! What a restore has met is a [`Suspicion`], which lasts until a backup has verified the repository. What a backup has found and
//! repaired is shown for a day, unless its annotation is removed.

use std::time::Duration;

use apimachinery::view;
use client::Key;
use jiff::Timestamp;
use kontiki_api::node_storage::Task;
use kontiki_api::volume_backup::annotation::DAMAGE;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::backup_progress::age;
use super::{NodePlan, annotation, json_of};
use crate::framework::caches::resources::PERSISTENT_VOLUMES;
use crate::shared::storage_objects::annotate;
use crate::shared::storage_tasks::{LOCAL_OWNER, given_tasks};

/// On a PersistentVolume: its [`Suspicion`], as JSON.
pub(super) const SUSPICION: &str = "backup.kontiki.io/failed-restores";
pub(super) const SUSPECTED: &str = "a restore could not read the claim's repository, so any of its backups may be damaged. The next \
                                    backup verifies and repairs it: make one now with `kontiki volume backup`";
pub(super) const REASON: &str = "RepositoryDamaged";
/// To the node, a repository that has gone as a whole looks like a new one.
pub(super) const VANISHED: &str = "all earlier backups were missing from the repository. Unless you have changed --backup-to, check \
                                   that its directory is mounted, and that nothing deletes files there";
const LOUD_FOR: Duration = Duration::from_secs(24 * 3600);
const CHARS_MAX: usize = 1000;
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// The annotation's value for what a node reports.
pub(super) fn record(damage: &str, now: Timestamp) -> String {
    format!("{now:.0} {damage:.CHARS_MAX$}")
}

/// What to tell of a volume that has this value in the annotation. It is `None` once that has expired.
pub(super) fn message(volume: &str, recorded: &str, now: Timestamp) -> Option<String> {
    let (time, damage) = recorded.split_once(' ')?;
    (age(now, time.parse().ok()?) < LOUD_FOR).then(|| {
        format!(
            "at {time}, {damage:.CHARS_MAX$}. This warning ends after a day, or with `kubectl annotate pv {volume} {DAMAGE}-`"
        )
    })
}

/// The restores and rehearsals that could not read a claim's repository.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Suspicion {
    /// The node and the key of each task, so that none counts twice. The newest is last.
    tasks: Vec<(String, String)>,
    /// Whether no backup has verified the repository since.
    pub(super) is_open: bool,
}

impl Suspicion {
    /// One that cannot be read is open.
    pub(super) fn parse(annotation: &str) -> Self {
        serde_json::from_str(annotation).unwrap_or_else(|_| Self { tasks: Vec::new(), is_open: !annotation.is_empty() })
    }

    /// The key of the last task that has failed, or nothing.
    pub(super) fn newest(&self) -> &str {
        self.tasks.last().map_or("", |(_, key)| key)
    }

    /// The annotation's value after a backup, if that changes it.
    pub(super) fn closed(self) -> Option<String> {
        self.is_open.then(|| json!(Self { is_open: false, ..self }).to_string())
    }
}

impl NodePlan<'_> {
    /// Records the damage that this node's restores have met. Each keeps its task, and so its outcome, until that is written.
    pub(super) fn suspect_repositories(&mut self) {
        let (Some(report), caches) = (&self.report, self.caches) else { return };
        for (key, task) in given_tasks(caches, self.name, LOCAL_OWNER) {
            let (Task::Restore(restore) | Task::Rehearse(restore)) = &task else { continue };
            let has_failed = report.outcomes.get(&key).is_some_and(|outcome| outcome.error.is_some());
            if !has_failed || report.progress.get(&key).is_none_or(|progress| progress.damage.is_none()) {
                continue;
            }
            let claim = Key::new(&*restore.repository.namespace, &*restore.repository.claim);
            for volume in caches.volumes_claimed_by(&claim).iter().map(json_of) {
                let mut tasks = Suspicion::parse(annotation(&volume, SUSPICION)).tasks;
                if tasks.iter().any(|(_, known)| *known == key) {
                    continue;
                }
                tasks.retain(|(node, key)| given_tasks(caches, node, LOCAL_OWNER).contains_key(key));
                tasks.push((self.name.to_owned(), key.clone()));
                let annotations = json!({SUSPICION: json!(Suspicion { tasks, is_open: true }).to_string()});
                self.requests.push(annotate(PERSISTENT_VOLUMES, &volume, &annotations));
                self.tasks.insert(key.clone(), task.clone());
                self.plan.wake(LOOK_AGAIN);
            }
        }
    }

    /// Warns of the volume's damage, or removes the annotation when it has expired.
    pub(super) fn tend_damage(&mut self, volume: &Value, claim: &Value) {
        match message(view::metadata(volume).name(), annotation(volume, DAMAGE), self.now) {
            Some(message) => self.warn(claim, REASON, message),
            None if annotation(volume, DAMAGE).is_empty() => {}
            None => {
                self.requests.push(annotate(PERSISTENT_VOLUMES, volume, &json!({DAMAGE: null})));
            }
        }
    }
}

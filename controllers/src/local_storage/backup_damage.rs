//! The damage that a backup has found in its repository. An annotation of the volume keeps it for a day, unless it is removed.

use std::time::Duration;

use client::Key;
use jiff::Timestamp;
use kontiki_api::backup_rehearsal::BackupRehearsal;
use kontiki_api::repository::UNREADABLE;
use kontiki_api::volume_backup::annotation::DAMAGE;
use serde_json::{Value, json};

use super::backup_progress::age;
use super::{NodePlan, annotation, patch, text};
use crate::framework::caches::resources::{BACKUP_REHEARSALS, PERSISTENT_VOLUMES};
use crate::framework::caches::{Caches, decode};

pub(super) const REASON: &str = "RepositoryDamaged";
/// To the node, a repository that has gone as a whole looks like a new one.
pub(super) const VANISHED: &str = "all earlier backups were missing from the repository. Unless you have changed --backup-to, check \
                                   that its directory is mounted, and that nothing deletes files there";
const LOUD_FOR: Duration = Duration::from_secs(24 * 3600);
const CHARS_MAX: usize = 1000;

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

/// Whether a rehearsal has met damage in the claim's repository since its last backup. The next one then reads all of it.
pub(super) fn is_suspected(caches: &Caches, claim: &Key, last_backup: Option<Timestamp>) -> bool {
    let (all, name) = (caches.of(&BACKUP_REHEARSALS).list(), format!("{}/{}", claim.namespace, claim.name));
    let runs = all.iter().filter_map(|entry| decode::<BackupRehearsal>(&BACKUP_REHEARSALS, entry)?.status?.run);
    let mut trials =
        runs.filter(|run| run.end_time.is_none_or(|end| Some(end.0) > last_backup)).flat_map(|run| run.results);
    trials.any(|trial| trial.claim == name && trial.error.is_some_and(|error| error.contains(UNREADABLE)))
}

impl NodePlan<'_> {
    /// Warns of the volume's damage, or removes the annotation when it has expired.
    pub(super) fn tend_damage(&mut self, volume: &Value, claim: &Value) {
        match message(text(&volume["metadata"]["name"]), annotation(volume, DAMAGE), self.now) {
            Some(message) => self.warn(claim, REASON, message),
            None if annotation(volume, DAMAGE).is_empty() => {}
            None => {
                self.acts.push(patch(
                    PERSISTENT_VOLUMES,
                    volume,
                    "",
                    json!({"metadata": {"annotations": {DAMAGE: null}}}),
                ));
            }
        }
    }
}

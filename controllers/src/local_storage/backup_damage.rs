//! The damage that a backup has found in its repository. An annotation of the volume keeps it for a day, unless it is removed.

use std::time::Duration;

use jiff::Timestamp;
use kontiki_api::volume_backup::annotation::DAMAGE;
use serde_json::{Value, json};

use super::backup_progress::age;
use super::{NodePlan, annotation, patch, text};
use crate::framework::caches::resources::PERSISTENT_VOLUMES;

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

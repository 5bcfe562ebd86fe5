//! The data of a node's snapshots: has it copied, and deleted.

use apimachinery::view::{self, View as _};
use client::storage::CsiVolume;
use kontiki_api::build;
use kontiki_api::local_storage::{DRIVER, Form, SNAPSHOT_PREFIX, is_handle};
use kontiki_api::node_storage::{CopyTask, NewVolume, Outcome, Task};
use kontiki_api::volume_snapshot::VolumeSnapshotContent;
use serde_json::{Value, json};

use super::backup_settings::{BackupSettings, Cause};
use super::{NodePlan, annotation, json_of, patch};
use crate::framework::caches::resources::{PERSISTENT_VOLUMES, VOLUME_SNAPSHOT_CONTENTS};
use crate::shared::storage_objects::{claim_of, is_deleting, let_go};

pub(super) const FINALIZER: &str = "local.kontiki.io/delete-data";
/// On a content: the form of its data, and the capacity of its volume in bytes.
pub(super) const FORM: &str = "local.kontiki.io/form";
pub(super) const SIZE: &str = "local.kontiki.io/size";

pub(super) fn form_of(content: &Value) -> Option<Form> {
    serde_json::from_value(annotation(content, FORM).into()).ok()
}

/// Its handle in the pool. The API's is `HANDLE@NODE`.
pub(super) fn handle_of(content: &Value) -> String {
    match VolumeSnapshotContent::of(content).spec().source().snapshot_handle().unwrap_or_default().split_once('@') {
        Some((handle, _)) => handle.to_owned(),
        None => format!("{SNAPSHOT_PREFIX}{}", view::metadata(content).uid()),
    }
}

/// Whether the data goes with this content. An administrator may have imported the same data as another of `all`.
fn takes_data_along(content: &Value, all: &[Value]) -> bool {
    let is_shared = all.iter().any(|other| !is_deleting(other) && handle_of(other) == handle_of(content));
    VolumeSnapshotContent::of(content).spec().deletion_policy() == "Delete" && !is_shared
}

impl NodePlan<'_> {
    /// Takes the next step for a content, and returns its handle if the node must delete its data. `all` are the node's contents.
    pub(super) fn tend_snapshot(&mut self, content: &Value, all: &[Value]) -> Option<String> {
        let handle = Some(handle_of(content)).filter(|handle| is_handle(handle) && handle.starts_with(SNAPSHOT_PREFIX));
        if is_deleting(content) {
            let has_data =
                self.report.as_ref().is_some_and(|it| handle.as_ref().is_some_and(|own| !it.deleted.contains(own)));
            let deletes = takes_data_along(content, all);
            if !(has_data && deletes) {
                self.requests.extend(let_go(VOLUME_SNAPSHOT_CONTENTS, content, FINALIZER));
            }
            return handle.filter(|_| deletes);
        }
        let old = VolumeSnapshotContent::of(content).status();
        if old.ready_to_use() {
            return None;
        }
        let status = match self.copy_for(content, handle.as_ref()?)? {
            Outcome { error: Some(why), .. } if old.error().message() == Some(&why) => return None,
            Outcome { error: Some(why), .. } => json!({"readyToUse": false, "error": {"message": why}}),
            Outcome { .. } => json!({
                "readyToUse": true, "error": null, "snapshotHandle": format!("{}@{}", handle?, self.name),
                "creationTime": i64::try_from(self.now.as_nanosecond()).ok(), "restoreSize": annotation(content, SIZE).parse::<u64>().ok(),
            }),
        };
        self.requests.push(patch(VOLUME_SNAPSHOT_CONTENTS, content, "status", json!({"status": status})));
        None
    }

    /// `None` while the node is at work.
    fn copy_for(&mut self, content: &Value, handle: &str) -> Option<Outcome> {
        let Some(from) = VolumeSnapshotContent::of(content).spec().source().volume_handle() else {
            return Some(Outcome::default());
        };
        let name = CsiVolume { driver: DRIVER.to_owned(), handle: from.to_owned() }.unique_name();
        let volume = self.caches.naming_csi_volume(&PERSISTENT_VOLUMES, &name).first().map_or_default(json_of);
        let claim = claim_of(self.caches, &volume).unwrap_or_default();
        let pause_seconds = match BackupSettings::of_json(self.caches, &claim).pause_seconds(Cause::Asked) {
            Ok(seconds) => seconds,
            Err(why) => return Some(Outcome { error: Some(why), ..Outcome::default() }),
        };
        let snapshot = VolumeSnapshotContent::of(content).spec().volume_snapshot_ref();
        let claim = format!("{}/{}", snapshot.namespace(), snapshot.name());
        let to = NewVolume { handle: handle.to_owned(), form: form_of(content)?, capacity: 0, claim };
        self.want(Task::Copy(build!(CopyTask { from: from.to_owned(), to, pause_seconds })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_keeps_its_data_while_another_content_names_it() {
        let metadata = json!({"uid": "a", "deletionTimestamp": crate::testing::NOW});
        let deleted = json!({"metadata": metadata, "spec": {"deletionPolicy": "Delete"}});
        for (imported, goes) in [("snapshot-a@n1", false), ("snapshot-b@n1", true)] {
            let all = [deleted.clone(), json!({"spec": {"source": {"snapshotHandle": imported}}})];
            assert_eq!(takes_data_along(&deleted, &all), goes, "{imported}");
        }
    }
}

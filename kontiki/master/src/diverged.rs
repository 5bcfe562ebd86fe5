//! Keeps and reports the data of a master whose history the cluster has lost, as after a rollback of another master's disk.
//!
//! ```text
//! <dir>/data.diverged-<member>/    the former member's data; only the operator deletes it
//!     writes-in-doubt.txt          the keys whose last writes the cluster may lack
//!     diverged.snapshot            its state, as `kontiki snapshot restore` reads it
//! ```

use std::{
    cmp::Reverse,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Result;
use apiserver::ApiServer;
use client::{EventRecorder, event_recorder::Severity};
use kontiki_host::files;
use store::{Owner, Status, Store, WritesInDoubt, world::RealDisk};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{
    api_only, components,
    rejoin::{DIVERGED, IN_DOUBT},
};

/// Often enough that the Event never expires.
const REMIND_EVERY: Duration = Duration::from_secs(600);

/// Adds the list and the snapshot to the data of a store that has stopped, if it has writes in doubt.
pub(crate) fn record(dir: &Path, store: &Store) -> Result<()> {
    let Some(writes) = store.writes_in_doubt() else { return Ok(()) };
    let (data, Status { cluster_id, member_id, .. }) = (dir.join("data"), store.status());
    tracing::error!(
        keys = writes.keys.len(),
        "the cluster may have lost acknowledged writes: see {IN_DOUBT} in this master's data"
    );
    files::write_durably(&data.join(IN_DOUBT), list(writes).as_bytes(), 0o600)?;
    let owner = Owner { cluster_id, member_id };
    if let Err(error) = store::snapshot::save(&RealDisk, &data.join("diverged.snapshot"), store.view(), owner) {
        tracing::error!(%error, "cannot save a snapshot of the diverged state; its log and checkpoint are kept");
    }
    Ok(())
}

fn list(writes: &WritesInDoubt) -> String {
    let mut text =
        "# The cluster may lack the last writes to these keys. Each line has a log index and a key, newest first.\n"
            .to_owned();
    if !writes.is_complete {
        text.push_str("# The log does not show where the histories part, so other keys may be affected too.\n");
    }
    let mut keys = Vec::from_iter(&writes.keys);
    keys.sort_by_key(|(_, index)| Reverse(**index));
    text.extend(keys.into_iter().map(|(key, index)| format!("{index} {}\n", key.escape_ascii())));
    text
}

/// Repeats a warning Event for each kept copy, until the operator has removed it. Runs until told to end.
pub(crate) async fn remind(dir: PathBuf, name: String, api: ApiServer, stop: CancellationToken) -> Result<()> {
    let mut copies = fs::read_dir(dir)?.collect::<Result<Vec<_>, _>>()?;
    copies.retain(|entry| entry.file_name().to_string_lossy().starts_with(DIVERGED));
    let (recorder, writer) = EventRecorder::new("kontiki-server", &name);
    let reminders = async {
        while !api.is_ready() {
            sleep(Duration::from_secs(1)).await;
        }
        loop {
            for path in copies.iter().map(|copy| copy.path().join(IN_DOUBT)).filter(|path| path.exists()) {
                let message = format!(
                    "master {name} had acknowledged writes that the cluster may have lost: check the keys in {}, then \
                     remove that directory",
                    path.display()
                );
                tracing::warn!("{message}");
                recorder.record(api_only::note(&name, Severity::Warning, "WritesInDoubt", message));
            }
            sleep(REMIND_EVERY).await;
        }
    };
    let client = components::in_process(&api, &controllers::IDENTITY, None);
    tokio::select! {
        () = reminders => {}
        () = Box::pin(writer.run(client, stop)) => {}
    }
    Ok(())
}

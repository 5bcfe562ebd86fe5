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
use kontiki_host::files;
use kontiki_problems::notice::WRITES_IN_DOUBT;
use store::{Owner, Status, Store, WritesInDoubt, env::RealDisk};

use crate::{
    components::notice_client,
    rejoin::{DIVERGED, IN_DOUBT},
};

const POLL: Duration = Duration::from_secs(2);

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

/// Keeps the notice posted until the operator has removed every kept copy.
pub(crate) async fn report(dir: PathBuf, name: String, api: ApiServer) -> Result<()> {
    let client = notice_client(&api, &WRITES_IN_DOUBT);
    loop {
        store::polls::wait(POLL).await;
        if !api.is_ready() {
            continue;
        }
        match update_notice(&dir, &name, &client).await {
            Ok(true) => {}
            Ok(false) => return Ok(()),
            Err(error) => tracing::warn!(%error, "cannot report whether this master has writes in doubt"),
        }
    }
}

/// Returns whether a copy is kept.
async fn update_notice(dir: &Path, name: &str, client: &kube::Client) -> Result<bool> {
    let entries = fs::read_dir(dir)?.collect::<Result<Vec<_>, _>>()?;
    let Some(copy) = entries.iter().find(|entry| entry.file_name().to_string_lossy().starts_with(DIVERGED)) else {
        return WRITES_IN_DOUBT.withdraw(client, name).await.map(|_| false);
    };
    let list = copy.path().join(IN_DOUBT);
    let message =
        format!("master {name} had acknowledged writes that the cluster may have lost: see {}", list.display());
    WRITES_IN_DOUBT.post(client, name, &message).await.map(|()| true)
}

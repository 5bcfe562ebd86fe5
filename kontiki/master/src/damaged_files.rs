//! Reports the files that a master's store has found damaged.

use std::{path::PathBuf, time::Duration};

use anyhow::Result;
use apiserver::ApiServer;
use kontiki_problems::notice::DAMAGED_FILES;
use store::Store;

use crate::components::notice_client;

const POLL: Duration = Duration::from_secs(2);

/// Keeps the notice posted for as long as the store lists a file.
pub(crate) async fn report(store: Store, name: String, api: ApiServer) -> Result<()> {
    let client = notice_client(&api, &DAMAGED_FILES);
    let mut reported = None;
    loop {
        store::polls::wait(POLL).await;
        let files = store.damaged_files();
        if !api.is_ready() || reported.as_ref() == Some(&files) {
            continue;
        }
        match update_notice(&files, &name, &client).await {
            Ok(()) => reported = Some(files),
            Err(error) => tracing::warn!(%error, "cannot report whether this master has damaged files"),
        }
    }
}

async fn update_notice(files: &[(PathBuf, bool)], name: &str, client: &kube::Client) -> Result<()> {
    if files.is_empty() {
        return DAMAGED_FILES.withdraw(client, name).await.map(drop);
    }
    let state = |is_repaired| if is_repaired { "repaired" } else { "not repaired yet" };
    let files: Vec<_> = files.iter().map(|(path, done)| format!("{} ({})", path.display(), state(*done))).collect();
    DAMAGED_FILES
        .post(client, name, &format!("master {name} found damaged files on its disk: {}", files.join(", ")))
        .await
}

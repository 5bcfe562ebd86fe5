//! The routes of `kontiki backup list` and `key`, and what those commands print.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use api::status::Reason;
use apiserver::{ApiServer, Permission};
use axum::{Json, Router, extract::State, http::request::Parts, response::IntoResponse as _, routing::post};
use kontiki_access::{
    backup_record::KEY_EXPORTED,
    routes::{BACKUP_KEY_PATH, BACKUP_LIST_PATH},
};
use kontiki_backup::{
    key::RecoveryKey,
    location::{Location, Storage},
};
use kontiki_pki::records;
use serde::{Deserialize, Serialize};

use super::Local;
use crate::reply::{Failure, Reply};

/// The backups in one location.
#[derive(Serialize, Deserialize)]
pub struct Backups {
    /// The directory or URL.
    pub location: String,
    /// The backups, oldest first.
    pub items: Vec<ListedBackup>,
}

/// One backup.
#[derive(Serialize, Deserialize)]
pub struct ListedBackup {
    /// The name of its file.
    pub name: String,
    /// When it was made.
    pub time: jiff::Timestamp,
    /// Its size.
    pub bytes: u64,
}

impl Backups {
    /// Lists a location that has been opened as `storage`.
    pub async fn read(location: &Location, storage: &Storage) -> Result<Self> {
        let entries = storage.list().await?.into_iter();
        let items = entries.map(|entry| ListedBackup {
            name: entry.name.to_string(),
            time: entry.name.time,
            bytes: entry.bytes,
        });
        Ok(Self { location: location.to_string(), items: items.collect() })
    }
}

/// The text of the file that holds the recovery key.
pub fn recovery_key_file(master: &str, master_key: &[u8; 32], has_recipients: bool) -> Result<String> {
    ensure!(
        !has_recipients,
        "this master encrypts to --backup-recipient, so the private key of that is the recovery key. For backups from before \
         that flag, give --recovery-key the directory of a master"
    );
    Ok(format!(
        "# The recovery key of the Kontiki cluster of {master}. Keep it outside the cluster, and apart from the backups.\n{}",
        RecoveryKey::derive(master_key)?.text()
    ))
}

pub(crate) fn routes(api: ApiServer, local: Arc<Local>) -> Router {
    Router::new().route(BACKUP_LIST_PATH, post(list)).route(BACKUP_KEY_PATH, post(key)).with_state((api, local))
}

async fn list(State((api, local)): State<(ApiServer, Arc<Local>)>, mut parts: Parts) -> Reply {
    api.permit(&mut parts, Permission::Administrator).await?;
    let location = local.args.destination().cloned().unwrap_or_else(|| local.location());
    let storage = local.args.open(&location)?;
    Ok(Json(Backups::read(&location, &storage).await?).into_response())
}

async fn key(State((api, local)): State<(ApiServer, Arc<Local>)>, mut parts: Parts) -> Reply {
    api.permit(&mut parts, Permission::Administrator).await?;
    let file = recovery_key_file(&local.master.name, &local.master_key, !local.args.backup_recipient.is_empty());
    let file = file.map_err(|error| Failure::new(Reason::Conflict, error))?;

    // The write also keeps a master that is cut off, and misses revocations, from giving the key away.
    records::write(&local.store, vec![records::put(KEY_EXPORTED, "")]).await.context("it has no quorum")?;
    Ok(Json(file).into_response())
}

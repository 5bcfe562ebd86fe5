//! Asks the masters what `--backup-to` holds of volumes, and gives them the keys to open it.

use anyhow::{Context as _, Result, ensure};
use http::Method;
use kontiki_access::routes::{NO_BACKUP_PLACE, RECOVERY_KEYS_PATH};
use kontiki_api::repository::{CATALOG, Catalog, Repository};
use kontiki_backup::key::RecoveryKey;
use serde_json::json;

use crate::cluster::Cluster;

/// The repositories of a namespace or of all, or that of one claim, also if these are gone. It needs an administrator's rights.
///
/// `has_code` finds 403 in the error for other users, and 409 for what waiting cannot mend, such as a missing `--backup-to`.
pub(crate) async fn fetch(cluster: &Cluster, namespace: Option<&str>, claim: Option<&str>) -> Result<Catalog> {
    let mut catalog = ask(cluster, namespace, claim).await?;
    // The masters read for a limited time, and each repository of 0.2.0 takes them half a second to open.
    for item in catalog.items.iter_mut().filter(|item| item.error.is_some()) {
        let Repository { namespace, claim } = &item.repository;
        if let Some(again) = ask(cluster, Some(namespace), Some(claim)).await?.items.pop() {
            *item = again;
        }
    }
    Ok(catalog)
}

async fn ask(cluster: &Cluster, namespace: Option<&str>, claim: Option<&str>) -> Result<Catalog> {
    let named = Repository { namespace: namespace.unwrap_or("any").into(), claim: claim.unwrap_or("any").into() };
    ensure!(named.is_valid(), "give the claim's name alone, and its namespace with -n");
    let given = [("namespace", namespace), ("claim", claim)];
    let query = Vec::from_iter(given.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", value?))));
    let listed = cluster.send(Method::GET, &format!("{CATALOG}?{}", query.join("&")), None).await?;
    serde_json::from_value(listed).context("the masters are of a later version: use their kontiki")
}

/// Whether [`fetch`] has failed because the masters have no `--backup-to`.
pub(crate) fn lacks_place(error: &anyhow::Error) -> bool {
    error.to_string() == NO_BACKUP_PLACE
}

/// Lets the cluster open the repositories of the cluster with this recovery key. A key that it has already changes nothing.
pub(crate) async fn add_key(cluster: &Cluster, key: &RecoveryKey) -> Result<()> {
    cluster.send(Method::POST, RECOVERY_KEYS_PATH, Some(&json!({"key": key.text()}))).await.map(drop)
}

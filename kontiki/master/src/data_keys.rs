//! Checks that a master's key opens the keys with which its cluster encrypts Secrets.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, bail};
use kontiki_pki::{master_key::path, records};
use store::{Store, View};

/// Between two questions whether this master knows the cluster's state.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// The first data key of a state that this master key does not open: Secrets under it would be lost.
pub fn unopened(master_key: &[u8; 32], view: &View) -> Result<Option<String>> {
    let rows = records::rows(view, apiserver::DATA_KEYS)?;
    let mut keys = rows.iter().map(|row| (String::from_utf8_lossy(&row.key), &row.value));
    Ok(keys
        .find(|(name, value)| !apiserver::opens_data_key(master_key, name, value))
        .map(|(name, _)| name.into_owned()))
}

/// Ends a master that began with another key than its cluster's. That shows at the latest once it knows the cluster's state; then it
/// is not asked any more, so that no key which somebody else makes can end a master that runs.
pub(crate) async fn check(store: Store, dir: PathBuf, key: [u8; 32]) -> Result<()> {
    loop {
        let is_known = store.read_index().await.is_ok();
        if !is_known {
            tokio::time::sleep(ASK_EVERY).await;
        }
        if let Some(name) = unopened(&key, &store.view()).context("the encryption keys of Secrets cannot be read")? {
            let path = path(&dir);
            bail!("{} is not this cluster's: it does not open {name}. Copy it from another master", path.display());
        }
        if is_known {
            return Ok(());
        }
    }
}

//! Finds running masters beside which this program must not start, and to which it must not be sent (docs/decisions/0086).

use std::{net::SocketAddr, time::Duration};

use anyhow::{Result, ensure};
use futures_util::future::join_all;
use kontiki_access::api_access::ApiAccess;
use kontiki_host::release;
use serde::Deserialize;
use tokio::time::timeout;

use crate::{
    plan::Status,
    protocol::{LOWEST_FEATURE_LEVEL, PATH},
};

/// How long a master may take to respond before it counts as stopped.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The response to `/version`, which every release serves.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct VersionInfo {
    git_version: String,
}

/// Fails if a master runs an unsupported release, or an earlier one whose own upgrade is not committed. Masters that do not
/// respond pass, because stopped ones can start on this program from any release.
pub async fn refuse(access: &ApiAccess) -> Result<()> {
    let addresses = access.addresses().await.unwrap_or_default();
    let checks = Vec::from_iter(addresses.into_iter().map(|address| timeout(TIMEOUT, check(access, address))));
    join_all(checks).await.into_iter().flatten().collect()
}

async fn check(access: &ApiAccess, address: SocketAddr) -> Result<()> {
    let Ok(info) = access.get_json::<VersionInfo>(address, "/version").await else { return Ok(()) };
    let running = release::of(&info.git_version);
    ensure!(
        !release::is_unsupported(running),
        "the master at {address} runs {}, so nothing was changed: {}",
        running.escape_debug(),
        release::upgrade_path()
    );

    if release::is_earlier(running)
        && let Ok(Status { feature_level, .. }) = access.get_json::<Status>(address, PATH).await
    {
        ensure!(
            feature_level >= LOWEST_FEATURE_LEVEL,
            "the cluster's last upgrade is not committed, so nothing was changed: it has feature level {feature_level}, and \
             this version needs {LOWEST_FEATURE_LEVEL}. Run `kontiki upgrade --commit` while all masters run {}",
            running.escape_debug()
        );
    }
    Ok(())
}

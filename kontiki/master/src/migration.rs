//! Raises the feature level of old stored data to the lowest at which this release works (docs/decisions/0169).
//!
//! The controllers then migrate the data. The raise cannot be undone, so the leader makes it only when every member has reported
//! this version or a later one. A member that does not respond may still run an older one.

use std::{sync::Arc, time::Duration};

use anyhow::{Result, ensure};
use kontiki_access::store_report::MemberReport;
use semver::Version;
use store::Store;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::upgrade::Upgrades;

const RETRY: Duration = Duration::from_millis(500);
/// How long the leader waits before it logs why, and before it repeats that. Masters that start together need no warning.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// Runs until `stop` is cancelled.
pub(crate) async fn run(upgrades: Arc<Upgrades>, stop: CancellationToken) -> Result<()> {
    upgrades.service.api.while_leading(&stop, |_| lead(&upgrades)).await;
    stop.cancelled().await;
    Ok(())
}

/// Returns when the level is high enough.
async fn lead(upgrades: &Upgrades) {
    let mut next_warning = Instant::now() + WARNING_INTERVAL;
    while upgrades.service.store.feature_level() < kontiki_api::FEATURE_LEVEL {
        if let Err(error) = attempt(upgrades).await
            && next_warning <= Instant::now()
        {
            let why = format!("{error:#}");
            tracing::warn!(why, "Ingresses, certificates and volumes wait for the migration of the cluster's data");
            next_warning = Instant::now() + WARNING_INTERVAL;
        }
        sleep(RETRY).await;
    }
}

async fn attempt(upgrades: &Upgrades) -> Result<()> {
    ensure!(
        !upgrades.plan()?.is_some_and(|plan| plan.phase.is_open()),
        "an upgrade is open, and can still be rolled back: end it with `kontiki upgrade --commit` or `--rollback`"
    );
    let report = upgrades.store_report().await?;
    raise_feature_level(&upgrades.service.store, &report.store.members).await
}

/// Raises the level on the leader, unless one of the store's members lacks a report with this version or a later one.
pub async fn raise_feature_level(store: &Store, reports: &[MemberReport]) -> Result<()> {
    let own = Version::parse(env!("CARGO_PKG_VERSION"))?;
    let is_current = |name: &str| {
        let version = reports.iter().find(|report| report.name == name).and_then(|report| report.version.as_deref());
        version.and_then(|version| Version::parse(version).ok()).is_some_and(|version| version >= own)
    };
    let behind = Vec::from_iter(store.members().into_iter().map(|member| member.name).filter(|name| !is_current(name)));
    ensure!(
        behind.is_empty(),
        "not every master is known to run version {own}: start {} with it, or remove that master",
        behind.join(", ")
    );

    let level = store.commit_feature_level().await?;
    ensure!(level >= kontiki_api::FEATURE_LEVEL, "a master knows only feature level {level}: upgrade or remove it");
    tracing::info!(level, "raised the feature level of the stored data");
    Ok(())
}

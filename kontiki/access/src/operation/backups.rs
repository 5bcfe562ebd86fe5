//! Requests a backup from a master, and reads its report.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use kontiki_pki::records;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{
    admin::Admin,
    backup_record::{MASTERS, REQUESTS, Record, row},
};

const POLL: Duration = Duration::from_millis(200);
/// For a master that has just started to write its first report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a backup and its upload may take.
pub const SAVE_TIMEOUT: Duration = Duration::from_secs(3600);

/// How a requested backup has ended.
#[derive(Serialize, Deserialize)]
pub struct Outcome {
    /// The name of the master that was to make it.
    pub master: String,
    /// That master's report after the attempt.
    pub record: Record,
}

/// The report of the connected master, if it has written one.
pub async fn report(admin: &Admin) -> Result<Option<Record>> {
    let found = admin.get(&row(MASTERS, admin.via.master.member_id)).await?;
    found
        .map(|row| serde_json::from_slice(&row.value).context("the master is of a later version: use its kontiki"))
        .transpose()
}

/// Has the master make a backup, and waits until it is in all its locations.
pub(super) async fn save(admin: &Admin) -> Result<Outcome> {
    let name = &admin.via.master.name;
    let started = Instant::now();
    let request = row(REQUESTS, admin.via.master.member_id);
    admin.write(vec![records::put(&request, "")]).await?;
    while admin.get(&request).await?.is_some() {
        let has_reported = started.elapsed() < REPORT_TIMEOUT || report(admin).await?.is_some();
        ensure!(has_reported, "{name} does not report on backups: read its log, or use `kontiki snapshot save`");
        ensure!(started.elapsed() < SAVE_TIMEOUT, "{name} is not done after an hour: read its log");
        sleep(POLL).await;
    }
    let record = report(admin).await?.with_context(|| format!("{name} has left the cluster: use another master"))?;
    Ok(Outcome { master: name.clone(), record })
}

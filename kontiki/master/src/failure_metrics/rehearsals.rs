//! The gauge for the age of the last good rehearsal. One that fails has a series of [`super::not_ready`].

use anyhow::Result;
use apimachinery::stored::StoredObject;
use apiserver::ApiServer;
use kontiki_api::backup_rehearsal::BackupRehearsal;

use super::{Gauge, Summaries, encode_gauge, on_scrape};

const LAST_SUCCESS: Gauge = (
    "kontiki_backup_rehearsal_last_success_timestamp_seconds",
    "When a BackupRehearsal last restored every backup; 0 if it never has",
);

fn last_success(stored: &StoredObject) -> Option<i64> {
    let rehearsal: BackupRehearsal = client::decode::decode(stored.json()).ok()?;
    Some(rehearsal.status.and_then(|status| status.last_success_time).map_or(0, |time| time.0.as_second()))
}

/// Registers the gauge, and keeps it up to date until the API shuts down.
pub(super) async fn run(api: &ApiServer) -> Result<()> {
    let successes = Summaries::new(last_success);
    let by_object = successes.by_object.clone();
    on_scrape(api, move |mut encoder| {
        let all = by_object.lock();
        let series = all.iter().map(|((_, name), time)| (vec![("name", name.clone())], *time));
        encode_gauge(&mut encoder, LAST_SUCCESS, series)
    });
    successes.follow(api, kontiki_api::GROUP, "backuprehearsals").await
}

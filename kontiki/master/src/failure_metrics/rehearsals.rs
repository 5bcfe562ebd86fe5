//! The gauge for the age of the last good rehearsal. One that fails has a series of [`super::not_ready`].

use std::fmt;

use anyhow::Result;
use apimachinery::stored::StoredObject;
use apiserver::ApiServer;
use kontiki_api::backup_rehearsal::BackupRehearsal;
use prometheus_client::{collector::Collector, encoding::DescriptorEncoder};

use super::{Gauge, Summaries, encode_gauge};

const LAST_SUCCESS: Gauge = (
    "kontiki_backup_rehearsal_last_success_timestamp_seconds",
    "When a BackupRehearsal last restored every backup; 0 if it never has",
);

#[derive(Clone, Debug)]
struct LastSuccesses(Summaries<i64>);

impl Collector for LastSuccesses {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let all = self.0.by_object.lock();
        encode_gauge(
            &mut encoder,
            LAST_SUCCESS,
            all.iter().map(|((_, name), time)| (vec![("name", name.clone())], *time)),
        )
    }
}

fn last_success(stored: &StoredObject) -> Option<i64> {
    let rehearsal: BackupRehearsal = client::decode::decode(stored.json()).ok()?;
    Some(rehearsal.status.and_then(|status| status.last_success_time).map_or(0, |time| time.0.as_second()))
}

/// Registers the gauge, and keeps it up to date until the API shuts down.
pub(super) async fn run(api: &ApiServer) -> Result<()> {
    let gauge = LastSuccesses(Summaries::new(last_success));
    api.add_metrics(|registry| registry.register_collector(Box::new(gauge.clone())));
    gauge.0.follow(api, kontiki_api::GROUP, "backuprehearsals").await
}

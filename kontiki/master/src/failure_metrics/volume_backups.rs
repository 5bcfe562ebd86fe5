//! The gauges for the backups of claims.
//!
//! They follow a claim's VolumeBackupPolicy. Without one, they follow the record on its volume.

use std::{collections::BTreeMap, fmt};

use anyhow::Result;
use apimachinery::{
    stored::StoredObject,
    view::{View as _, core::v1::PersistentVolume},
};
use apiserver::ApiServer;
use kontiki_api::condition;
use kontiki_api::repository::{Repository, STATE, State};
use kontiki_api::volume_backup::VolumeBackupPolicy;
use prometheus_client::{collector::Collector, encoding::DescriptorEncoder};

use super::{Gauge, Labels, Summaries, encode_gauge};

const FAILING: Gauge = ("kontiki_volume_backup_failing", "1 while the backups of a claim fail");
const LAST_SUCCESS: Gauge =
    ("kontiki_volume_backup_last_success_timestamp_seconds", "The time of a claim's newest backup; 0 if it has none");

/// The state of one claim's backups.
#[derive(Clone, Debug)]
struct Backups {
    labels: Labels,
    is_failing: bool,
    newest: i64,
}

#[derive(Clone, Debug)]
struct Gauges {
    policies: Summaries<Backups>,
    volumes: Summaries<Backups>,
}

impl Gauges {
    fn new() -> Self {
        Self { policies: Summaries::new(read_policy), volumes: Summaries::new(read_volume) }
    }
}

impl Collector for Gauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let (volumes, policies) = (self.volumes.by_object.lock(), self.policies.by_object.lock());
        let all = BTreeMap::from_iter(volumes.values().chain(policies.values()).map(|it| (&it.labels, it)));
        encode_gauge(&mut encoder, FAILING, all.values().map(|it| (it.labels.clone(), it.is_failing.into())))?;
        encode_gauge(&mut encoder, LAST_SUCCESS, all.values().map(|it| (it.labels.clone(), it.newest)))
    }
}

/// Registers the gauges, and keeps them up to date until the API shuts down.
pub(super) async fn run(api: &ApiServer) -> Result<()> {
    let gauges = Gauges::new();
    api.add_metrics(|registry| registry.register_collector(Box::new(gauges.clone())));
    let policies = gauges.policies.follow(api, kontiki_api::GROUP, "volumebackuppolicies");
    tokio::try_join!(policies, gauges.volumes.follow(api, "", "persistentvolumes")).map(drop)
}

fn labels(namespace: String, claim: String) -> Labels {
    vec![("namespace", namespace), ("persistentvolumeclaim", claim)]
}

fn read_policy(stored: &StoredObject) -> Option<Backups> {
    let VolumeBackupPolicy { metadata, status, .. } = client::decode::decode(stored.json()).ok()?;
    let (labels, status) = (labels(metadata.namespace?, metadata.name?), status?);
    let newest = status.last_backup_time.map_or(0, |time| time.0.as_second());
    Some(Backups { labels, is_failing: condition::failure(&status.conditions).is_some(), newest })
}

fn read_volume(stored: &StoredObject) -> Option<Backups> {
    let object = stored.to_object(PersistentVolume::TYPE).ok()?;
    let volume = PersistentVolume::of(&object);
    // A retained volume still names its former claim, which may have another volume by now.
    let state = State::parse(object.annotation(STATE).filter(|_| volume.status().phase() == "Bound")?);
    let claim = volume.spec().claim_ref();
    let claim = Repository { namespace: claim.namespace().to_owned(), claim: claim.name().to_owned() };
    let Repository { namespace, claim } = Some(claim).filter(Repository::is_valid)?;
    let labels = labels(namespace, claim);
    let newest = state.backups.last().map_or(0, |backup| backup.time.as_second());
    Some(Backups { labels, is_failing: state.error.is_some(), newest })
}

#[cfg(test)]
mod tests {
    use apiserver::SourceEvent;
    use serde_json::json;

    use super::*;
    use crate::failure_metrics::tests::{series, stored};

    #[test]
    fn a_claim_has_its_series_for_as_long_as_its_volume_is_bound() {
        let volume = |phase: &str| {
            let state = json!({"error": "full", "backups": [{"id": "a", "time": "1970-01-01T00:01:00Z"}]});
            stored(&json!({
                "metadata": {"name": "disk", "annotations": {STATE: state.to_string()}},
                "spec": {"claimRef": {"namespace": "shop", "name": "data"}}, "status": {"phase": phase},
            }))
        };
        let gauges = Gauges::new();
        gauges.volumes.apply(&SourceEvent::Reset(vec![volume("Bound")], 1));
        let labels = r#"{namespace="shop",persistentvolumeclaim="data"}"#;
        assert_eq!(series(&gauges), [format!("{}{labels} 1", FAILING.0), format!("{}{labels} 60", LAST_SUCCESS.0)]);
        let policy = stored(&json!({"metadata": {"namespace": "shop", "name": "data"}, "spec": {}, "status": {}}));
        gauges.policies.apply(&SourceEvent::Applied(policy.clone()));
        assert_eq!(series(&gauges), [FAILING, LAST_SUCCESS].map(|(name, _)| format!("{name}{labels} 0")));
        gauges.policies.apply(&SourceEvent::Deleted(policy, 2));
        gauges.volumes.apply(&SourceEvent::Applied(volume("Released")));
        assert_eq!(series(&gauges), [""; 0]);
    }
}

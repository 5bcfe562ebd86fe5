//! Asks for the backup of a claim, and lists its backups.
//!
//! Both work with the rights of a namespace's editor, through VolumeBackups.

use anyhow::{Context as _, Result, bail};
use apimachinery::text::printable;
use apimachinery::view::{Any, metadata};
use jiff::Timestamp;
use kontiki_api::activity::Activity;
use kontiki_api::repository::{Backup, Repository, STATE, State};
use kontiki_api::volume_backup::{VolumeBackup, VolumeBackupPolicy, VolumeBackupSpec};
use kontiki_api::{build, condition};
use kontiki_host::text::age;
use kube::Resource as _;
use serde_json::json;

use super::{
    annotation,
    cluster::{Cluster, POLL, claim_path},
};

pub(super) fn state_of<'a>(volume: impl Into<Any<'a>>) -> State {
    State::parse(annotation(volume, STATE))
}

pub(crate) fn age_of(time: Timestamp) -> String {
    age(apimachinery::clock::now().duration_since(time).as_secs().try_into().unwrap_or(0))
}

fn saved(object: &VolumeBackup) -> Option<Backup> {
    let status = object.status.as_ref()?;
    Some(Backup { id: status.id.clone()?, time: status.time?.0 })
}

/// Waits for a backup that shows a moment after this call.
pub(super) async fn make(cluster: &Cluster, name: &Repository, verify: bool) -> Result<Backup> {
    cluster
        .get(&claim_path(name))
        .await?
        .with_context(|| format!("there is no claim {name}: see `kubectl get pvc`"))?;
    let prefix = format!("{:.220}", name.claim);
    let own =
        format!("{}-{}", prefix.trim_end_matches(['.', '-']), apimachinery::clock::now().strftime("%Y%m%d-%H%M%S-%3f"));
    let request = json!(VolumeBackup::new(&own, build!(VolumeBackupSpec { claim_name: name.claim.clone(), verify })));
    let all = VolumeBackup::url_path(&(), Some(&name.namespace));
    cluster.create(&all, &request).await?;
    let (path, mut shown) = (format!("{all}/{own}"), String::new());
    loop {
        let json = cluster.get(&path).await?.with_context(|| format!("somebody has deleted the VolumeBackup {own}"))?;
        let object: VolumeBackup = serde_json::from_value(json.clone())?;
        if let Some(backup) = saved(&object) {
            return Ok(backup);
        }
        let ready = object.status.as_ref().and_then(|status| condition::find(&status.conditions, condition::READY));
        if let Some(ready) = ready.filter(|it| it.status == condition::Status::False || it.reason == "WaitingForVolume")
        {
            // Otherwise the node would keep trying.
            cluster.delete(&path, &json).await?;
            bail!("cannot back {name} up: {}", printable(&ready.message));
        }
        if let Some(ready) =
            ready.filter(|it| it.message != shown && Activity::from_backup_status(&it.message).is_some())
        {
            shown.clone_from(&ready.message);
            eprintln!("{}", printable(&shown));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// What the cluster has recorded of a claim: its backups, with the newest last, and why the one that is due has not been made.
pub(super) async fn list(cluster: &Cluster, name: &Repository) -> Result<(Vec<Backup>, Option<String>)> {
    let (namespace, claim) = (Some(name.namespace.as_str()), &name.claim);
    let path = format!("{}?fieldSelector=spec.claimName%3D{claim}", VolumeBackup::url_path(&(), namespace));
    let mut objects: Vec<VolumeBackup> = cluster.list_of(&path).await.unwrap_or_default();
    objects.sort_by_key(|object| saved(object).map(|backup| backup.time));
    let refusal = match cluster.local_claim(name).await {
        Ok((own, volume)) => {
            // The record is ahead of the objects, but lacks the backups of earlier claims with this name.
            objects
                .retain(|it| it.status.as_ref().and_then(|it| it.claim_uid.as_deref()) != Some(metadata(&own).uid()));
            let State { backups, error, .. } = state_of(&volume);
            return Ok((objects.iter().filter_map(saved).chain(backups).collect(), error));
        }
        // The claim may be gone, or its volume hidden from this user.
        Err(refusal) => refusal,
    };
    let items = Vec::from_iter(objects.iter().filter_map(saved));
    let policy =
        cluster.get(&format!("{}/{claim}", VolumeBackupPolicy::url_path(&(), namespace))).await.unwrap_or_default();
    let status = policy.and_then(|policy| serde_json::from_value::<VolumeBackupPolicy>(policy).ok()?.status);
    if items.is_empty() && status.is_none() {
        return Err(refusal);
    }
    let error = status.and_then(|status| Some(condition::failure(&status.conditions)?.message.clone()));
    Ok((items, error))
}

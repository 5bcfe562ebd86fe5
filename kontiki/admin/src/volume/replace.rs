//! `restore` and `move`: they create VolumeRestores, and show how far the controller has come with them.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, bail, ensure};
use apimachinery::text::printable;
use apimachinery::view::{View as _, metadata};
use client::claim_users::{User, WORKLOADS};
use kontiki_api::build;
use kontiki_api::condition::{self, READY};
use kontiki_api::repository::{Listed, Repository};
use kontiki_api::snapshot::Snapshot;
use kontiki_api::volume_restore::{Mode, RestoredClaim, Step, VolumeRestore, VolumeRestoreSpec};
use kontiki_host::shutdown;
use kube::{Resource as _, ResourceExt as _};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::backups::state_of;
use super::catalog;
use super::cluster::{Cluster, POLL};
use super::inventory::is_lost;
use crate::volume_objects::{Volume, capacity_of, node_of, origin_of};

/// A refusal lists so many backups.
const LISTED_MAX: usize = 10;

/// What the flags ask for.
#[derive(Clone, Copy)]
pub(super) struct Wishes<'a> {
    pub(super) backup: Option<&'a str>,
    pub(super) size: Option<&'a str>,
    pub(super) to: Option<&'a str>,
}

fn collection() -> String {
    VolumeRestore::url_path(&(), None)
}

fn request(namespace: &str, mode: Mode, claims: Vec<RestoredClaim>, to: Option<&str>) -> VolumeRestore {
    let prefix = format!("{namespace}-{:.150}", claims.first().map_or("", |claim| &claim.name));
    let name =
        format!("{}-{}", prefix.trim_end_matches(['.', '-']), apimachinery::clock::now().strftime("%Y%m%d-%H%M%S-%3f"));
    VolumeRestore::new(
        &name,
        build!(VolumeRestoreSpec { namespace: namespace.to_owned(), mode, claims, node: to.map(str::to_owned) }),
    )
}

/// A claim with its backup.
struct Choice {
    claim: RestoredClaim,
    /// The namespace that has the backup, unless that is the claim's.
    source: Option<String>,
}

/// One request reads the backups of one namespace.
fn replacements(namespace: &str, choices: Vec<Choice>, to: Option<&str>) -> Vec<VolumeRestore> {
    let mut by_source = BTreeMap::<_, Vec<_>>::new();
    for Choice { claim, source } in choices {
        by_source.entry(source).or_default().push(claim);
    }
    let replacement = |(source, claims)| {
        let mut request = request(namespace, Mode::Replace, claims, to);
        request.spec.source_namespace = source;
        request
    };
    by_source.into_iter().map(replacement).collect()
}

pub(super) async fn restore(
    cluster: &Cluster,
    names: &[Repository],
    wishes: Wishes<'_>,
    say: &mut dyn FnMut(&str),
) -> Result<()> {
    let is_for_one = wishes.backup.is_some() || wishes.size.is_some();
    ensure!(
        names.len() == 1 || !is_for_one,
        "--backup and --size are for one claim: restore each by itself, with the same --to"
    );
    let mut claims = Vec::new();
    for name in names {
        claims.push(choose(cluster, name, wishes, true).await?);
    }
    let namespace = names.first().map_or("", |name| &name.namespace);
    carry_out(cluster, replacements(namespace, claims, wishes.to), say).await
}

pub(super) async fn restore_lost(cluster: &Cluster, wishes: Wishes<'_>, say: &mut dyn FnMut(&str)) -> Result<()> {
    let (nodes, volumes) = (cluster.nodes().await?, cluster.local_volumes().await?);
    let lost = volumes.iter().map(Volume::of).filter(|it| it.status().phase() == "Bound" && is_lost(*it, &nodes));
    let mut lost = BTreeSet::from_iter(lost.map(|it| it.spec().claim_ref()).map(|it| [it.namespace(), it.name()]));
    ensure!(
        !lost.is_empty(),
        "no volume is lost. If a node will not return, delete it first with `kubectl delete node NAME`"
    );
    let (mut requests, mut failures) = (Vec::new(), 0);
    while let Some([namespace, first]) = lost.pop_first() {
        let group =
            together(&users(cluster, namespace).await?, first, |other| lost.iter().any(|it| *it == [namespace, other]));
        lost.retain(|[own, claim]| *own != namespace || !group.iter().any(|it| it == claim));
        let (count, mut claims) = (group.len(), Vec::new());
        for claim in group {
            match choose(cluster, &Repository { namespace: namespace.to_owned(), claim }, wishes, false).await {
                Ok(claim) => claims.push(claim),
                Err(error) => say(&format!("error: {error:#}")),
            }
        }
        failures += count - claims.len();
        // If one of a pod's claims is left out, the controller says what to do about the others.
        requests.extend(replacements(namespace, claims, wishes.to));
    }
    carry_out(cluster, requests, say).await?;
    ensure!(failures == 0, "{failures} of the lost claims cannot be restored");
    Ok(())
}

pub(super) async fn relocate(
    cluster: &Cluster,
    name: &Repository,
    wishes: Wishes<'_>,
    say: &mut dyn FnMut(&str),
) -> Result<()> {
    let (volume, volumes) = (cluster.local_claim(name).await?.1, cluster.local_volumes().await?);
    size_to_keep(Volume::of(&volume), wishes)?;
    let own = node_of(Volume::of(&volume));
    let users = users(cluster, &name.namespace).await?;
    let is_left_behind = |other: &str| {
        let here = volumes.iter().map(Volume::of).filter(|it| it.status().phase() == "Bound" && node_of(*it) == own);
        let mut holders = here.map(|volume| volume.spec().claim_ref());
        wishes.to != Some(own) && holders.any(|it| it.namespace() == name.namespace && it.name() == other)
    };
    let group = together(&users, &name.claim, is_left_behind);
    let size = |claim: &str| wishes.size.filter(|_| claim == name.claim).map(str::to_owned);
    let claims = group.iter().map(|claim| build!(RestoredClaim { name: claim.clone(), size: size(claim) })).collect();
    let request = request(&name.namespace, Mode::Move, claims, wishes.to);
    if begun(cluster, &request).await?.is_none() {
        let moving = users.iter().filter(|it| group.iter().any(|claim| User::of(it, claim).is_some()));
        let moving = BTreeSet::from_iter(moving.map(|it| metadata(it).uid()));
        let pods =
            cluster.list_of("/api/v1/pods?fieldSelector=status.phase!%3DSucceeded,status.phase!%3DFailed").await?;
        let is_target = |node: &str| wishes.to.map_or(node != own, |to| to == node);
        if let Err(why) =
            crate::node_loss::check_move(cluster.list_of("/api/v1/nodes").await?, pods, &moving, is_target)
        {
            bail!("{}\nThe data of {name} is unchanged.", printable(&why));
        }
        // Without a place for backups, no pod should be stopped.
        catalog::fetch(cluster, Some(&name.namespace), Some(&name.claim)).await?;
    }
    carry_out(cluster, vec![request], say).await
}

/// The pods and the workloads of a namespace.
async fn users(cluster: &Cluster, namespace: &str) -> Result<Vec<Value>> {
    let mut all = cluster.list(&format!("/api/v1/namespaces/{namespace}/pods")).await?;
    for client::Resource { group, version, plural } in WORKLOADS {
        all.extend(cluster.list(&format!("/apis/{group}/{version}/namespaces/{namespace}/{plural}")).await?);
    }
    Ok(all)
}

/// A claim, and those of the claims which `counts` accepts that must be on the same node.
fn together(users: &[Value], first: &str, counts: impl Fn(&str) -> bool) -> Vec<String> {
    let (mut group, mut done) = (vec![first.to_owned()], 0);
    while let Some(claim) = group.get(done).cloned() {
        for other in users.iter().filter_map(|user| User::of(user, &claim)).flat_map(|user| user.claims) {
            if !group.contains(&other) && counts(&other) {
                group.push(other);
            }
        }
        done += 1;
    }
    group
}

/// The volume's size. It fails if less is wished.
fn size_to_keep(volume: Volume<'_>, wishes: Wishes<'_>) -> Result<i64> {
    let present = capacity_of(volume).as_quantity().context("the volume has no capacity")?.value();
    let asked = wishes.size.and_then(|size| size.parse::<apimachinery::quantity::Quantity>().ok());
    if asked.is_some_and(|asked| asked.value() < present) {
        bail!("a volume cannot shrink: give --size at least {}, with its unit", client::storage::size_text(present));
    }
    Ok(present)
}

/// Checks that the repository has the backup, and finds the size that it needs.
async fn choose(cluster: &Cluster, name: &Repository, wishes: Wishes<'_>, asks: bool) -> Result<Choice> {
    let (claim, volume) = cluster.local_claim(name).await?;
    let mut listed =
        catalog::fetch(cluster, Some(&name.namespace), Some(&name.claim)).await?.items.pop().unwrap_or_default();
    let uid = metadata(&claim).uid();
    let (mut backup, mut source) = (wishes.backup, None);
    if let Some(origin) = stand_in(&volume, &listed, uid).filter(|_| backup.is_none()) {
        let has_origin =
            |it: &Listed| it.repository.claim == name.claim && it.backups.iter().any(|it| it.id.starts_with(origin));
        // A copy of a namespace was filled from the original's repository.
        if !has_origin(&listed)
            && let Some(other) = catalog::fetch(cluster, None, None).await?.items.into_iter().find(has_origin)
        {
            source = Some(other.repository.namespace.clone());
            listed = other;
        }
        backup = has_origin(&listed).then_some(origin);
    }
    let recorded = match meant(&listed.backups, uid, backup, asks) {
        Ok(backup) => backup.capacity().and_then(|bytes| i64::try_from(bytes).ok()),
        // The node may be able to read what the masters could not.
        Err(_) if listed.error.is_some() && listed.backups.is_empty() => None,
        Err(why) => bail!("the claim {name} {why}"),
    };
    let present = size_to_keep(Volume::of(&volume), wishes)?;
    let size = wishes
        .size
        .map(str::to_owned)
        .or_else(|| recorded.filter(|bytes| *bytes > present).map(|bytes| bytes.to_string()));
    let claim = build!(RestoredClaim { name: name.claim.clone(), backup: backup.map(str::to_owned), size });
    Ok(Choice { claim, source })
}

/// The ID of the backup that has filled a volume, if its claim is known to have had no backup of its own.
fn stand_in<'a>(volume: &'a Value, listed: &Listed, uid: &str) -> Option<&'a str> {
    let has_own = !state_of(volume).backups.is_empty() || listed.backups.iter().any(|it| it.hostname == uid);
    origin_of(volume).filter(|_| !has_own && listed.error.is_none())
}

/// The backup to restore. With `asks`, there is no default if several claims have had the name.
fn meant<'a>(backups: &'a [Snapshot], uid: &str, asked: Option<&str>, asks: bool) -> Result<&'a Snapshot, String> {
    let version = asked.unwrap_or(uid);
    let why = match backups.iter().rfind(|it| it.hostname == version || it.id.starts_with(version)) {
        _ if backups.is_empty() => {
            return Err(
                "has no backup: check the masters' --backup-to. Keep the claim unless its volume is lost for good"
                    .to_owned(),
            );
        }
        None if asked.is_some() => "has no such backup",
        None => "has no backup, but an earlier claim with its name has",
        Some(_) if asks && asked.is_none() && backups.iter().any(|it| it.hostname != uid) => {
            "was created again, and the earlier claim has backups too"
        }
        Some(backup) => return Ok(backup),
    };
    let mut seen = BTreeSet::new();
    let newest =
        backups.iter().rev().filter(|it| asked.is_some() || seen.insert(&it.hostname)).take(LISTED_MAX).map(|it| {
            let whose = if it.hostname == uid { "this claim" } else { "an earlier claim" };
            format!("\n  --backup {}    of {:.0}, from {whose}", printable(&it.summary().id), it.time)
        });
    Err(format!("{why}. `kontiki volume backups` lists all; choose one like:{}", String::from_iter(newest)))
}

/// The same request of an earlier command, if that is unfinished.
async fn begun(cluster: &Cluster, request: &VolumeRestore) -> Result<Option<VolumeRestore>> {
    let all: Vec<VolumeRestore> = cluster.list_of(&collection()).await?;
    Ok(all
        .into_iter()
        .find(|it| it.spec == request.spec && !it.has_ended() && it.metadata.deletion_timestamp.is_none()))
}

/// A VolumeRestore that the command waits for.
struct Followed {
    path: String,
    /// Its claims, for a message.
    claims: String,
    said: String,
    /// As it was last seen.
    object: VolumeRestore,
}

async fn carry_out(cluster: &Cluster, requests: Vec<VolumeRestore>, say: &mut dyn FnMut(&str)) -> Result<()> {
    let (interrupted, mut open, mut errors) = (shutdown::on_signal(), Vec::new(), Vec::new());
    for request in requests {
        let object = match begun(cluster, &request).await? {
            Some(earlier) => earlier,
            None => cluster.create(&collection(), &json!(request)).await.map(|_| request)?,
        };
        let (name, spec) = (object.name_any(), &object.spec);
        let claims =
            Vec::from_iter(spec.claims.iter().map(|it| format!("{}/{}", spec.namespace, it.name))).join(" and ");
        let verb = if spec.mode == Mode::Move { "Moving" } else { "Restoring" };
        say(&format!("{verb} {claims}. The VolumeRestore {name} goes on if this terminal closes; Ctrl-C cancels it."));
        open.push(Followed { path: format!("{}/{name}", collection()), claims, said: String::new(), object });
    }
    let lost_sight = "cannot follow the work, which goes on: see `kubectl get volumerestores`";
    if let Some(ended) = interrupted.run_until_cancelled(follow(cluster, &mut open, &mut errors, say)).await {
        ended.context(lost_sight)?;
    } else {
        say("Cancelling.");
        for followed in &open {
            cluster.remove(&followed.path).await.context(lost_sight)?;
        }
        let undone = shutdown::on_signal().run_until_cancelled(follow(cluster, &mut open, &mut errors, say)).await;
        undone.context("interrupted again; the cancellation goes on")?.context(lost_sight)?;
    }
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}

/// Returns when all have ended or are gone.
async fn follow(
    cluster: &Cluster,
    open: &mut Vec<Followed>,
    errors: &mut Vec<String>,
    say: &mut dyn FnMut(&str),
) -> Result<()> {
    let mut index = 0;
    while let Some(followed) = open.get_mut(index) {
        let found: Option<VolumeRestore> =
            cluster.get(&followed.path).await?.map(serde_json::from_value).transpose()?;
        let is_gone = found.is_none();
        followed.object = found.unwrap_or_else(|| followed.object.clone());
        let status = followed.object.status.clone().unwrap_or_default();
        let message = condition::find(&status.conditions, READY).map_or_default(|ready| printable(&ready.message));
        if is_gone || followed.object.has_ended() {
            match status.step {
                Some(Step::Succeeded) => say(&success(followed, &message)),
                // A failure that was reported here should not stay in `kontiki status`.
                Some(Step::Failed) => {
                    cluster.remove(&followed.path).await?;
                    errors.push(format!("{message}\nThe data of {} is unchanged.", followed.claims));
                }
                _ => errors.push(after_cancellation(cluster, followed).await?),
            }
            open.remove(index);
        } else {
            if !message.is_empty() && message != followed.said {
                say(&format!("{}: {message}", followed.claims));
                followed.said = message;
            }
            index += 1;
        }
        if index >= open.len() && !open.is_empty() {
            index = 0;
            sleep(POLL).await;
        }
    }
    Ok(())
}

fn success(Followed { claims, object, .. }: &Followed, message: &str) -> String {
    let mut text = format!("{claims}: {message}.");
    let policy = r#"{"spec": {"persistentVolumeReclaimPolicy": "Delete"}}"#;
    for volume in object.status.iter().flat_map(|status| &status.volumes).filter(|_| object.spec.mode == Mode::Replace)
    {
        let [from, node, other] = [&volume.restored_from, &volume.former_node, &volume.other].map(|it| printable(it));
        text += &format!(
            "\n{}/{} has its backup {from}. Its former data stays on node {node}, if that node still has its disk. To delete the former data, run:\n  kubectl patch pv {other} -p '{policy}'",
            object.spec.namespace, volume.claim
        );
    }
    text
}

/// The object is gone, so only the volume tells whether it was undone.
async fn after_cancellation(cluster: &Cluster, Followed { claims, object, .. }: &Followed) -> Result<String> {
    let Some(first) = object.status.as_ref().and_then(|status| status.volumes.first()) else {
        return Ok(format!("it was cancelled\nThe data of {claims} is unchanged."));
    };
    let volume = cluster.get(&format!("{}/{}", super::cluster::VOLUMES, first.name)).await?.unwrap_or_default();
    let handle = Volume::of(&volume).spec().csi().volume_handle();
    Ok(match !handle.is_empty() && handle == first.other {
        true => {
            format!("it was too late to cancel: the data of {claims} has been exchanged, see `kontiki volume list`")
        }
        false => format!("it was cancelled\nThe data of {claims} is unchanged."),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backup_that_filled_a_claim_never_stands_in_for_a_newer_one() {
        let mut volume =
            json!({"metadata": {"annotations": {"backup.kontiki.io/restored-from": "aa of 2026-01-01T00:00:00Z"}}});
        let listed = |claim: &str| build!(Listed { backups: vec![build!(Snapshot { hostname: claim.to_owned() })] });
        assert_eq!(stand_in(&volume, &listed("old"), "new"), Some("aa"));
        assert_eq!(stand_in(&volume, &listed("new"), "new"), None);
        assert_eq!(stand_in(&volume, &build!(Listed { error: Some("unreadable".to_owned()) }), "new"), None);
        let state = json!({"backups": [{"id": "bb", "time": "2026-01-02T00:00:00Z"}]});
        volume["metadata"]["annotations"][kontiki_api::repository::STATE] = state.to_string().into();
        assert_eq!(stand_in(&volume, &listed("old"), "new"), None, "its own backup is damaged or gone");
    }

    #[test]
    fn the_backups_of_an_earlier_claim_are_offered_and_never_chosen_unasked() {
        let backup = |id: &str, claim: &str| build!(Snapshot { id: id.to_owned(), hostname: claim.to_owned() });
        let all = [backup("aa", "old"), backup("bb", "old"), backup("cc", "new")];
        let choose = |backups, asked, asks| meant(backups, "new", asked, asks).map(|it| it.id.as_str());
        let refusal = choose(&all, None, true).unwrap_err();
        assert!(
            refusal.contains("--backup bb") && refusal.contains("--backup cc") && !refusal.contains("--backup aa"),
            "{refusal}"
        );
        assert!(choose(&all[..2], None, false).unwrap_err().contains("but an earlier claim with its name has"));
        assert_eq!(
            [choose(&all, None, false), choose(&all[2..], None, true), choose(&all, Some("a"), true)],
            ["cc", "cc", "aa"].map(Ok)
        );
    }
}

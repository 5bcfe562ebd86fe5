//! Carries a plan out through the API. Every step can be repeated, so the same command finishes an interrupted restore.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use apimachinery::text::printable;
use apimachinery::view::{
    Unstructured, View as _,
    core::v1::{Namespace, ServiceAccount},
    meta::v1::{ObjectMeta, OwnerReference},
    metadata,
};
use http::Method;
use kontiki_access::{api_access::Refusal, output::counted};
use kontiki_api::{GROUP, volume_backup::annotation::RESTORED_FROM, volume_restore::VolumeRestore};
use kube::{Resource as _, ResourceExt as _};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{
    claims::{Data, is_from_restore, origin_text, restore_of},
    object::{CLAIMS, Names, Object, RESTORED, RESTORING, give_up_taken, own_metadata, segment},
    plan::{Action, Plan, Step},
    saved::Saved,
};
use crate::{
    cluster::{Cluster, has_code, refused},
    volume_objects::{Claim, annotation},
};

pub(super) const NAMESPACES: &str = "/api/v1/namespaces";
pub(super) const VOLUMES: &str = "/api/v1/persistentvolumes";
const POLL: Duration = Duration::from_millis(500);
/// Between two lines on the progress of the volumes.
const REPORT_PAUSE: Duration = Duration::from_secs(5);
/// For the controller to let go of a deleted VolumeRestore.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(60);
const CONFLICTS_MAX: usize = 20;

pub(super) fn restores_path() -> String {
    VolumeRestore::url_path(&(), None)
}

fn is_owned_by(restore: &Value, namespace_uid: &str) -> bool {
    metadata(restore).owner_references().iter().any(|owner| owner.uid() == namespace_uid)
}

/// `None` if it has ended or is being deleted, and so fills no further claim.
fn active(restore: &Value) -> Option<VolumeRestore> {
    let parsed = serde_json::from_value::<VolumeRestore>(restore.clone());
    parsed.ok().filter(|it| !it.has_ended() && it.metadata.deletion_timestamp.is_none())
}

/// Whether a claim that starts from a backup has its data. It fails if waiting cannot bring that about.
pub(super) fn is_filled(name: &str, claims: &[Value], restores: &[Value]) -> Result<bool> {
    let mut claims = claims.iter().map(Claim::of);
    let claim = claims.find(|it| it.metadata().name() == name && !it.metadata().deletion_timestamp().is_set());
    let claim = claim.filter(|claim| is_from_restore(*claim)).with_context(|| {
        format!("the claim {name} was deleted or got another volume, so it lacks its backup: repeat the command")
    })?;
    let is_bound = claim.status().phase() == "Bound";
    ensure!(
        is_bound || restores.iter().any(|it| Some(metadata(it).name()) == restore_of(claim) && active(it).is_some()),
        "the VolumeRestore that fills {name} was deleted or has failed: keep the claim, and repeat the command"
    );
    Ok(is_bound)
}

pub(super) struct Restore<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) names: Names<'a>,
    pub(super) say: &'a mut dyn FnMut(&str),
}

impl Restore<'_> {
    /// Creates or marks the namespace, and returns its UID.
    pub(super) async fn begin(&self, saved: &Saved, present: Option<&Value>) -> Result<String> {
        let (target, file) = (self.names.target, saved.file.split().1.unwrap_or_default());
        let path = format!("{NAMESPACES}/{target}");
        let mut body = json!({"apiVersion": "v1", "kind": "Namespace"});
        let mut namespace = Namespace::edit(&mut body);
        match present {
            Some(present) => namespace.metadata().uid().set(metadata(present).uid()),
            None => namespace.metadata().set_json(own_metadata(&saved.namespace)),
        }
        namespace.metadata().name().set(target);
        namespace.metadata().annotations().insert(RESTORING, file);
        namespace.metadata().annotations().insert(RESTORED, saved.uid());
        if present.is_some() {
            self.cluster.patch(&path, &body).await?;
        } else {
            self.cluster.create(NAMESPACES, &body).await?;
        }
        let own = self.cluster.get(&path).await?.filter(|namespace| annotation(namespace, RESTORED) == saved.uid());
        let own = own.with_context(|| format!("somebody has just created or deleted {target}: repeat the command"))?;
        Ok(metadata(&own).uid().to_owned())
    }

    /// Takes the claims' volumes out of the trash. The namespace must exist, or somebody else could create it and get them.
    pub(super) async fn recover_volumes(&self, plan: &Plan<'_>) -> Result<()> {
        for step in &plan.steps {
            if let Some(Data::Trash(trashed)) = &step.data {
                let failed = || format!("cannot recover the volume of {}; repeat the command", step.object.title());
                trashed.recover(self.cluster).await.with_context(failed)?;
            }
        }
        Ok(())
    }

    /// Returns how many objects it has created. It fails unless all of the plan's objects exist.
    pub(super) async fn create_objects(&mut self, plan: &Plan<'_>, namespace_uid: &str) -> Result<usize> {
        let restore = plan.volume_restore(self.names, namespace_uid);
        for request in plan.earlier_restores(self.names, namespace_uid).iter().chain(&restore) {
            self.request_volumes(request, namespace_uid).await?;
        }
        // The new UID of each object by its saved one; `None` until it exists.
        let mut uids: BTreeMap<&str, Option<String>> =
            plan.steps.iter().map(|step| (step.object.uid(), None)).collect();
        let (mut unfinished, mut failures, mut created, mut is_blocked) = (Vec::new(), Vec::new(), 0, false);
        for step @ Step { object, .. } in &plan.steps {
            if is_blocked && !object.is_prerequisite() {
                failures.push("No workload was created, since it might start without these.".to_owned());
                break;
            }
            match self.provide(step, restore.as_ref()).await {
                Ok(live) => {
                    created += usize::from(matches!(step.action, Action::Create(_)));
                    // An owner that is being deleted would take its dependents along.
                    match metadata(&live).deletion_timestamp().is_set() {
                        true => uids.remove(object.uid()),
                        false => uids.insert(object.uid(), Some(metadata(&live).uid().to_owned())),
                    };
                    unfinished.extend((!annotation(&live, RESTORING).is_empty()).then_some(*object));
                }
                Err(error) if error.downcast_ref::<Refusal>().is_some_and(|it| it.code.is_client_error()) => {
                    is_blocked |= object.is_prerequisite();
                    failures.push(printable(&format!("{}: {error:#}", object.title())));
                }
                Err(error) => {
                    bail!("cannot create {}: {error:#}\nRepeat the command to go on.", printable(&object.title()))
                }
            }
            let has_owners = |it: &mut &Object| it.owners().iter().all(|owner| uids.get(owner.uid()) != Some(&None));
            for object in unfinished.extract_if(.., has_owners).collect::<Vec<_>>() {
                self.finish(object, &uids).await.with_context(|| {
                    format!("cannot give {} its owners and managers; repeat the command", printable(&object.title()))
                })?;
            }
        }
        ensure!(
            failures.is_empty(),
            "created {}, but not these:\n  {}\nRemove the cause or give --exclude RESOURCE[/NAME], and repeat \
             the command.",
            counted(created, "object"),
            failures.join("\n  ")
        );
        let done = json!({"metadata": {"annotations": {RESTORING: null}}});
        self.cluster.patch(&format!("{NAMESPACES}/{}", self.names.target), &done).await?;
        Ok(created)
    }

    /// Returns the object as the cluster has it.
    async fn provide(&mut self, step: &Step<'_>, restore: Option<&VolumeRestore>) -> Result<Value> {
        let (object, target) = (step.object, self.names.target);
        let mut body = match &step.action {
            Action::Create(body) => body.clone(),
            // The backup that an earlier run chose may have expired, or have been found damaged.
            Action::Leave(_) if let Some(Data::Backup(backup)) = &step.data => {
                let origin = json!({"metadata": {"annotations": {RESTORED_FROM: origin_text(backup)}}});
                return self.cluster.patch(&object.path(target), &origin).await;
            }
            Action::Leave(live) => return self.complete_account(object, live.clone()).await,
            Action::Postpone => bail!(Refusal::new(http::StatusCode::NOT_FOUND, "the cluster does not serve its kind")),
        };
        match (&step.data, restore) {
            (Some(Data::Backup(_)), Some(restore)) => {
                let source = json!({"apiGroup": GROUP, "kind": VolumeRestore::kind(&()), "name": restore.name_any()});
                Claim::edit(&mut body).spec().data_source_ref().set_json(source);
            }
            (Some(Data::Volume(volume)), _) => {
                let holder = json!({"namespace": target, "name": object.name(), "uid": null, "resourceVersion": null});
                let unchanged = json!({"resourceVersion": metadata(volume).resource_version()});
                let path = format!("{VOLUMES}/{}", metadata(volume).name());
                self.cluster.patch(&path, &json!({"metadata": unchanged, "spec": {"claimRef": holder}})).await?;
            }
            _ => {}
        }
        loop {
            let status = match self.cluster.attempt(Method::POST, &object.collection(target), Some(&body)).await? {
                Ok(live) => return Ok(live),
                Err(status) => status,
            };
            if status.code == 409 {
                let live = self.cluster.get(&object.path(target)).await?;
                let wanted = Claim::like(&body).spec();
                let is_alike = |live: &Value| match &step.data {
                    Some(Data::Backup(_)) => Claim::of(live).spec().data_source_ref() == wanted.data_source_ref(),
                    Some(Data::Volume(_) | Data::Trash(_)) => {
                        Claim::of(live).spec().volume_name() == wanted.volume_name()
                    }
                    _ => true,
                };
                let Some(live) = live.filter(is_alike) else { return refused(&status) };
                return self.complete_account(object, live).await;
            }
            let is_service = object.is("services") && status.code == 422;
            let fields = Vec::from_iter(status.details.iter().flat_map(|it| &it.causes).map(|it| it.field.as_str()));
            let lost = if is_service { give_up_taken(&mut body, &fields) } else { Vec::new() };
            if lost.is_empty() {
                return refused(&status);
            }
            (self.say)(&format!(
                "note: {} cannot have its {} here, and gets another",
                object.title(),
                lost.join(" and ")
            ));
        }
    }

    /// A controller creates the account `default` at once. While that is blank, it gets what the saved one had.
    async fn complete_account(&self, object: &Object, live: Value) -> Result<Value> {
        let settings = |account: &Value| {
            let mut metadata = own_metadata(account);
            ObjectMeta::edit(&mut metadata).finalizers().unset();
            let account = ServiceAccount::of(account);
            json!({
                "metadata": metadata, "imagePullSecrets": account.image_pull_secrets().to_json(),
                "automountServiceAccountToken": account.automount_service_account_token(),
            })
        };
        let blank = settings(&json!({"metadata": {"name": "default"}}));
        if !object.is("serviceaccounts") || settings(&live) != blank || settings(&object.json) == blank {
            return Ok(live);
        }
        self.cluster.patch(&object.path(self.names.target), &settings(&object.json)).await
    }

    /// Gives an object those of its owners that exist again, and its managers.
    async fn finish(&self, object: &Object, uids: &BTreeMap<&str, Option<String>>) -> Result<()> {
        let path = object.path(self.names.target);
        for _ in 0..CONFLICTS_MAX {
            let Some(live) = self.cluster.get(&path).await? else { return Ok(()) };
            let live = metadata(&live);
            let mut owners = Vec::from_iter(live.owner_references().iter().map(|owner| owner.to_json()));
            for saved in object.owners() {
                let Some(Some(uid)) = uids.get(saved.uid()) else { continue };
                let controls = |owner: OwnerReference<'_>| owner.controller() == Some(true);
                let is_rival = |it: OwnerReference<'_>| it.uid() == uid || (controls(it) && controls(saved));
                if !owners.iter().map(OwnerReference::of).any(is_rival) {
                    let mut owner = saved.to_json();
                    OwnerReference::edit(&mut owner).uid().set(uid.as_str());
                    owners.push(owner);
                }
            }
            let mut metadata = json!({
                "resourceVersion": live.resource_version(), "annotations": {RESTORING: null}, "ownerReferences": owners,
            });
            if let Some(managers) = object.managers() {
                ObjectMeta::edit(&mut metadata).managed_fields().set_json(managers);
            }
            match self.cluster.patch(&path, &json!({"metadata": metadata})).await {
                Err(error) if has_code(&error, 409) => {}
                patched => return patched.map(drop),
            }
        }
        bail!("something else keeps changing it")
    }

    /// Creates the request, unless it is at work. One of its name that would not fill these claims is replaced.
    async fn request_volumes(&self, restore: &VolumeRestore, namespace_uid: &str) -> Result<()> {
        let name = segment(&restore.name_any());
        let deadline = Instant::now() + WITHDRAW_TIMEOUT;
        while let Some(present) = self.cluster.get(&format!("{}/{name}", restores_path())).await? {
            ensure!(
                is_owned_by(&present, namespace_uid),
                "a claim waits for the VolumeRestore {name}, which is not of this restore: give --exclude that claim"
            );
            let lists_all = |it: VolumeRestore| restore.spec.claims.iter().all(|claim| it.spec.claims.contains(claim));
            if active(&present).is_some_and(lists_all) {
                return Ok(());
            }
            ensure!(Instant::now() < deadline, "the VolumeRestore {name} is still being deleted: repeat the command");
            self.withdraw(&name).await?;
            sleep(POLL).await;
        }
        self.cluster.create(&restores_path(), &json!(restore)).await.map(drop)
    }

    async fn withdraw(&self, restore: &str) -> Result<()> {
        self.cluster.remove(&format!("{}/{restore}", restores_path())).await
    }

    /// Waits for the claims that are being filled, and deletes the requests for them.
    pub(super) async fn await_volumes(&mut self, plan: &Plan<'_>, namespace_uid: &str) -> Result<()> {
        let path = format!("{NAMESPACES}/{}", self.names.target);
        let (mut last_report, mut reported) = (String::new(), None::<Instant>);
        loop {
            let mut restores = self.cluster.list(&restores_path()).await?;
            restores.retain(|it| is_owned_by(it, namespace_uid));
            let claims = self.cluster.list(&format!("{path}/{CLAIMS}")).await?;
            let namespace = self.cluster.get(&path).await?.unwrap_or_default();
            let namespace = Namespace::of(&namespace);
            let is_there = namespace.metadata().uid() == namespace_uid && namespace.status().phase() == "Active";
            ensure!(is_there, "the namespace {} was deleted meanwhile", self.names.target);
            let mut waiting = Vec::new();
            for claim in plan.steps.iter().filter_map(Step::restored_claim) {
                if !is_filled(&claim.name, &claims, &restores)? {
                    waiting.push(claim.name);
                }
            }
            if waiting.is_empty() {
                for name in restores.iter().map(|restore| metadata(restore).name()) {
                    // A claim that only this run excludes may still need it.
                    let mut claims = claims.iter().map(Claim::of);
                    if claims.all(|it| restore_of(it) != Some(name) || it.status().phase() == "Bound") {
                        self.withdraw(name).await?;
                    }
                }
                return Ok(());
            }
            let names = waiting.join(", ");
            let states = || restores.iter().flat_map(|restore| Unstructured::of(restore).status().conditions());
            if let Some(damaged) = states().find(|it| it.reason() == "BackupDamaged") {
                bail!(
                    "{}\nChoose another from `kontiki volume backups -n {}`, and repeat the command with --backup CLAIM=ID",
                    printable(damaged.message()),
                    self.names.source
                );
            }
            let states = Vec::from_iter(states().filter(|it| it.status() != "True").map(|it| it.message()));
            let report = printable(format!("Waiting for {names}. {}", states.join("; ")).trim_end());
            if reported.is_none() {
                (self.say)("The cluster fills the volumes, and goes on if this command is interrupted.");
            }
            if report != last_report && reported.is_none_or(|time| time.elapsed() >= REPORT_PAUSE) {
                (self.say)(&report);
                (last_report, reported) = (report, Some(Instant::now()));
            }
            sleep(POLL).await;
        }
    }
}

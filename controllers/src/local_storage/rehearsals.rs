//! Carries out BackupRehearsals: chooses the claims and their nodes, and collects the outcomes.
//!
//! The status lists the trials that are under way, and each node's plan turns its own into tasks. A task is withdrawn only after its
//! outcome is in the status, so another leader can repeat any step.

use std::collections::BTreeSet;
use std::time::Duration;

use apimachinery::view::core::v1::{Node, PersistentVolume, PersistentVolumeClaim as Claim};
use apimachinery::view::{self, View as _};
use client::Key;
use client::cache::Entry;
use jiff::Timestamp;
use kontiki_api::activity::Activity;
use kontiki_api::backup_rehearsal::{BackupRehearsal, BackupRehearsalStatus, LISTED_MAX, Run, Trial};
use kontiki_api::build;
use kontiki_api::condition::{self, Condition, Status, Time};
use kontiki_api::local_storage::{Form, image_size};
use kontiki_api::node_storage::{NewVolume, NodeStorageStatus, RestoreTask, Task};
use kontiki_api::repository::{Repository, STATE, State};
use kontiki_api::volume_backup::{annotation::RESTORED_FROM, parse_every};
use kube::ResourceExt as _;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::backup_objects::patch_status;
use super::backup_progress::age;
use super::volumes::{form_of, is_provisioned};
use super::{NodePlan, annotation, json_of, report_of, reporting_nodes, size};
use crate::framework::Context;
use crate::framework::caches::local_volumes::node_of;
use crate::framework::caches::resources::{
    BACKUP_REHEARSALS, NAMESPACES, NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES,
};
use crate::framework::caches::{Caches, Digest, decode};
use crate::framework::plan::Plan;
use crate::shared::storage_objects::{capacity, get};
use crate::shared::storage_tasks::{self, LOCAL_OWNER};

/// The trials of one rehearsal at a time. A node has one at most.
const RUNNING_MAX: usize = 3;
/// How often a run looks at the state of the nodes.
const LOOK_PERIOD: Duration = Duration::from_secs(10);
/// Of a text from a node.
const CHARS_MAX: usize = 600;

/// The trials that a rehearsal has under way.
pub(super) fn running(entry: &Entry<Digest>) -> Vec<Trial> {
    let run = entry.decode::<BackupRehearsal>().ok().and_then(|it| it.status?.run);
    run.map_or_default(|run| run.running)
}

/// The scratch volume has a name of its own in each run, so that no earlier outcome counts.
fn task_for(uid: &str, run: &Run, trial: &Trial) -> Task {
    let digest = Sha256::digest(format!("{uid} {} {} {}", run.generation, run.start_time.0, trial.claim));
    let (namespace, claim) = trial.claim.split_once('/').unwrap_or_default();
    let handle = format!("rehearsal-{:.16}", hex::encode(digest));
    Task::Rehearse(build!(RestoreTask {
        repository: Repository { namespace: namespace.to_owned(), claim: claim.to_owned() },
        version: trial.backup.clone(),
        to: NewVolume { handle, form: trial.form, capacity: trial.capacity, claim: trial.claim.clone() },
    }))
}

impl NodePlan<'_> {
    /// Gives the node its trials. They are few and an administrator's, so they wait for no namespace's turn.
    pub(super) fn rehearse(&mut self) {
        for entry in self.caches.of(&BACKUP_REHEARSALS).list() {
            let run = decode::<BackupRehearsal>(&entry).and_then(|it| it.status?.run);
            let run = run.unwrap_or_default();
            for trial in run.running.iter().filter(|trial| trial.node == self.name) {
                let task = task_for(&entry.object.header().uid, &run, trial);
                self.tasks.insert(storage_tasks::key(LOCAL_OWNER, &task), task);
            }
        }
    }
}

pub(super) fn reconcile(context: &Context<'_>, key: &Key) -> Plan {
    let (caches, now, mut plan) = (context.caches, context.now, Plan::default());
    let Some(object) = caches.typed::<BackupRehearsal>(key) else { return plan };
    let (mut status, generation) = (object.status.clone().unwrap_or_default(), object.metadata.generation.unwrap_or(0));
    let new = build!(Run { generation, start_time: Time::in_seconds(now) });
    let mut run = status.run.take().filter(|run| run.generation == generation).unwrap_or_else(|| new.clone());
    if let Some(ended) = run.end_time {
        let Some(every) = object.spec.every.as_deref().and_then(|every| parse_every(every).ok()?) else { return plan };
        let wait = every.saturating_sub(age(now, ended.0));
        if !wait.is_zero() {
            plan.wake(wait);
            return plan;
        }
        run = new;
    }
    let others = caches.of(&BACKUP_REHEARSALS).list().into_iter().filter(|it| *it.object.header().name != *key.name);
    let busy = others.flat_map(|entry| running(&entry)).map(|trial| trial.node).collect();
    let (uid, scope) = (object.uid().unwrap_or_default(), object.spec.namespace.as_deref());
    let mut pass = Pass { caches, uid: &uid, run, busy, activities: Vec::new() };
    pass.collect();
    if pass.start_next(scope) && pass.run.running.is_empty() {
        pass.run.end_time = Some(Time::in_seconds(now));
    } else {
        plan.wake(LOOK_PERIOD);
    }
    pass.summarise(&mut status, scope, now);
    plan.together(patch_status(&object, &object.status, &Some(status)));
    plan
}

/// One look at a run.
struct Pass<'a> {
    caches: &'a Caches,
    uid: &'a str,
    run: Run,
    /// The nodes that have a trial of any rehearsal.
    busy: BTreeSet<String>,
    /// What the nodes say that they do.
    activities: Vec<String>,
}

impl Pass<'_> {
    /// Takes the outcomes that the nodes report. The trial of a node that has gone is given to another.
    fn collect(&mut self) {
        let mut stranded = Vec::new();
        for mut trial in std::mem::take(&mut self.run.running) {
            let Some((_, mut report)) = usable_node(self.caches, &trial.node) else {
                stranded.push(trial);
                continue;
            };
            let key = storage_tasks::key(LOCAL_OWNER, &task_for(self.uid, &self.run, &trial));
            let progress = report.progress.remove(&key).unwrap_or_default();
            let Some(mut outcome) = report.outcomes.remove(&key) else {
                let activity = if progress.activity.is_empty() { "about to begin" } else { &progress.activity };
                let activity = format!("{activity:.CHARS_MAX$}");
                self.activities.push(Activity::from_report(&activity).to_rehearsal_status(&trial.claim, &trial.node));
                self.keep_running(trial);
                continue;
            };
            (trial.seconds, trial.transferred_bytes) = (progress.seconds, progress.transferred_bytes);
            match (outcome.error, outcome.backups.pop()) {
                (Some(error), _) => trial.error = Some(format!("{error:.CHARS_MAX$}")),
                (None, None) => trial.error = Some(format!("node {} reports no backup: read its log", trial.node)),
                (None, Some(backup)) => {
                    (trial.backup, trial.backup_time) =
                        (format!("{:.64}", backup.id), Some(Time::in_seconds(backup.time)));
                }
            }
            // The backup that has filled a volume may be in another claim's repository, or have expired.
            if trial.error.is_some() && progress.damage.is_none() && self.is_of_origin(&trial) {
                self.record_no_backup(trial.claim);
            } else {
                self.record(trial);
            }
        }
        for trial in stranded {
            let (namespace, name) = trial.claim.split_once('/').unwrap_or_default();
            let home = local_volume(self.caches, &Key::new(namespace, name)).map_or_default(|(_, node)| node);
            if !self.place(trial.clone(), &home) {
                self.run.running.push(trial);
            }
        }
    }

    fn keep_running(&mut self, trial: Trial) {
        self.busy.insert(trial.node.clone());
        self.run.running.push(trial);
    }

    fn record_no_backup(&mut self, claim: String) {
        self.run.without_backup += 1;
        self.run.claims_without_backup.push(claim);
        self.run.claims_without_backup.truncate(LISTED_MAX);
    }

    fn is_of_origin(&self, trial: &Trial) -> bool {
        let (namespace, name) = trial.claim.split_once('/').unwrap_or_default();
        let volume = local_volume(self.caches, &Key::new(namespace, name));
        volume.is_some_and(|(volume, _)| origin_of(&volume) == Some(&trial.backup))
    }

    fn record(&mut self, trial: Trial) {
        let run = &mut self.run;
        *(if trial.error.is_some() { &mut run.failed } else { &mut run.restored }) += 1;
        run.transferred_bytes = run.transferred_bytes.saturating_add(trial.transferred_bytes);
        run.results.push(trial);
        if run.results.len() > LISTED_MAX {
            run.results.remove(run.results.iter().rposition(|it| it.error.is_none()).unwrap_or(LISTED_MAX));
        }
    }

    /// Goes on to as many claims as may run, and returns whether none is left.
    fn start_next(&mut self, scope: Option<&str>) -> bool {
        let keys = self.caches.of(&PERSISTENT_VOLUME_CLAIMS).list().into_iter().map(|claim| Key::of(&claim.object));
        let keys = keys.filter(|key| scope.is_none_or(|scope| *scope == *key.namespace));
        let mut left =
            Vec::from_iter(keys.map(|key| (key.to_string(), key)).filter(|(name, _)| *name > self.run.reached));
        left.sort();
        for (claim, key) in left {
            let Some((volume, home)) = local_volume(self.caches, &key) else { continue };
            let backup = match State::parse(annotation(&volume, STATE)).backups.is_empty() {
                true => origin_of(&volume),
                false => Some(PersistentVolume::of(&volume).spec().claim_ref().uid()),
            };
            if let Some(backup) = backup.map(str::to_owned) {
                let trial =
                    build!(Trial { claim: claim.clone(), backup, form: form_of(&volume), capacity: capacity(&volume) });
                if self.run.running.len() >= RUNNING_MAX || !self.place(trial, &home) {
                    return false;
                }
            } else {
                self.record_no_backup(claim.clone());
            }
            self.run.reached = claim;
        }
        true
    }

    /// Starts a trial, or fails it because no node can have it. It returns false if the trial must wait for a node.
    fn place(&mut self, mut trial: Trial, home: &str) -> bool {
        let is_directory = trial.form == Form::Directory;
        let needed = if is_directory { trial.capacity } else { image_size(trial.capacity, trial.form == Form::Block) };
        let rank = |name: String| {
            let (node, report) = usable_node(self.caches, &name)?;
            // A trial lets a node read the backups, so a node that is set apart gets only those of its own volumes.
            let spec = Node::of(&node).spec();
            let is_open = !spec.unschedulable() && spec.taints().iter().all(|it| it.effect() == "PreferNoSchedule");
            let (is_free, room) = (!self.busy.contains(&name), report.available.min(needed));
            // Only the data takes room, which may be much less than the claim, and a busy node may have room afterwards.
            let is_able = is_directory || (report.unavailable.is_none() && (room > 0 || !is_free));
            ((is_open || name == home) && is_able).then_some((room, name != home, is_free, report.available, name))
        };
        match reporting_nodes(self.caches).into_iter().filter_map(rank).max() {
            Some((_, _, false, ..)) => return false,
            Some((.., node)) => {
                trial.node = node;
                self.activities
                    .push(Activity::Working("about to begin").to_rehearsal_status(&trial.claim, &trial.node));
                self.keep_running(trial);
            }
            None => {
                let fix = "free some disk space, add a node, or upgrade the agents";
                trial.error =
                    Some(format!("no ready node can take a scratch volume of {}: {fix}", size(trial.capacity)));
                trial.node.clear();
                self.record(trial);
            }
        }
        true
    }

    fn summarise(self, status: &mut BackupRehearsalStatus, scope: Option<&str>, now: Timestamp) {
        let Self { caches, run, activities, .. } = self;
        let Run { restored, failed, without_backup, .. } = run;
        let failure = run.results.iter().find_map(|trial| Some((&trial.claim, trial.error.as_ref()?)));
        let missing = scope.filter(|scope| caches.named(&NAMESPACES, *scope).is_none());
        let unsaved = format!("claims without a backup: {without_backup}");
        let ready = match (failure, missing, run.end_time) {
            (Some((claim, error)), ..) => {
                let others = if failed > 1 {
                    format!(" (and {} more, which its status lists)", failed - 1)
                } else {
                    String::new()
                };
                Some((
                    Status::False,
                    "RestoreFailed",
                    format!("the backup of {claim}{others} was not restored: {error}"),
                ))
            }
            (None, Some(name), _) => {
                Some((Status::False, "NamespaceNotFound", format!("there is no namespace {name}: delete this object")))
            }
            (None, None, None) if condition::failure(&status.conditions).is_some() => None,
            (None, None, None) if activities.is_empty() => {
                Some((Status::Unknown, "Running", "the nodes are busy with another rehearsal".to_owned()))
            }
            (None, None, None) => Some((Status::Unknown, "Running", activities.join("; "))),
            (None, None, Some(_)) if restored == 0 => {
                Some((Status::True, "NothingToRestore", format!("no claim has a backup; {unsaved}")))
            }
            (None, None, Some(ended)) => {
                status.last_success_time = Some(ended);
                let (seconds, bytes) = (age(ended.0, run.start_time.0).as_secs(), size(run.transferred_bytes));
                let message =
                    format!("backups restored and verified: {restored}, in {seconds} s with {bytes} transferred");
                Some((Status::True, "Restored", format!("{message}; {unsaved}")))
            }
        };
        if let Some((state, reason, message)) = ready {
            let mut ready = Condition::ready(state, reason, &message, now);
            ready.observed_generation = Some(run.generation);
            condition::set(&mut status.conditions, ready);
        }
        status.run = Some(run);
    }
}

/// The ID of the backup that has filled a volume.
fn origin_of(volume: &Value) -> Option<&str> {
    annotation(volume, RESTORED_FROM).split_whitespace().next()
}

/// A node with its report, if it is ready and takes tasks.
fn usable_node(caches: &Caches, name: &str) -> Option<(Value, NodeStorageStatus)> {
    let node = get(caches, &NODES, "", name)?;
    Node::of(&node).status().conditions().iter().find(|it| it.type_() == "Ready" && it.status() == "True")?;
    let report = report_of(caches, name).filter(|it| it.takes_tasks && condition::failure(&it.conditions).is_none())?;
    Some((node, report))
}

/// The local volume to which a claim is bound, and that volume's node.
fn local_volume(caches: &Caches, claim: &Key) -> Option<(Value, String)> {
    let claim = json_of(&caches.get(&PERSISTENT_VOLUME_CLAIMS, claim)?);
    let entry = caches.named(&PERSISTENT_VOLUMES, Claim::of(&claim).spec().volume_name())?;
    let is_own = |volume: &Value| {
        is_provisioned(volume) && PersistentVolume::of(volume).spec().claim_ref().uid() == view::metadata(&claim).uid()
    };
    Some((Some(json_of(&entry)).filter(is_own)?, node_of(&entry).unwrap_or_default()))
}

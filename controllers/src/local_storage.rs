//! The provisioner of local volumes (docs/decisions/0069). To the binder and the scheduler it is a CSI driver like any other.
//!
//! | key | work |
//! |---|---|
//! | a Node | all of its claims and volumes at once, so that no byte of its free space is promised twice |
//! | a pending claim | says why it can never be provisioned, or sends it to the node of its data source |
//! | a VolumeSnapshot, its content | binds the two, as Kubernetes' snapshot controller does |
//! | a VolumeBackupPolicy | shows the backups of the claim of that name as objects |
//! | a BackupRehearsal | chooses the backups to restore and their nodes, and collects the results |
//! | a StorageClass, the CSIDriver | maintains the built-in classes |

mod backup_damage;
mod backup_objects;
mod backup_progress;
mod backup_settings;
mod backups;
mod capacity;
mod claims;
mod classes;
mod rehearsals;
pub mod restores;
mod snapshot_data;
mod snapshots;
mod sources;
mod trash;
mod turns;
mod volumes;

use std::collections::BTreeMap;

use apimachinery::view::View as _;
use apimachinery::view::core::v1::{PersistentVolume, PersistentVolumeClaim as Claim};
use client::Key;
use jiff::Timestamp;
use kontiki_api::local_storage::DRIVER;
use kontiki_api::node_storage::{NodeStorageStatus, Outcome, Task};
use kontiki_api::volume_snapshot::VolumeSnapshotContent;
use serde_json::Value;

use self::turns::Turns;
use crate::framework::caches::local_volumes::{TERM, node_of, node_of_content};
use crate::framework::caches::resources::{
    BACKUP_REHEARSALS, CSI_DRIVERS, CSI_STORAGE_CAPACITIES, NODE_STORAGES, NODES, PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES, STORAGE_CLASSES, VOLUME_BACKUP_POLICIES, VOLUME_BACKUPS, VOLUME_SNAPSHOT_CLASSES,
    VOLUME_SNAPSHOT_CONTENTS, VOLUME_SNAPSHOTS,
};
use crate::framework::caches::{self, Caches, mentions};
use crate::framework::plan::{Plan, PlannedRequest, key_of};
use crate::framework::{Context, Controller, Occurrence, Waker, Watch};
use crate::shared::storage_objects::{about, annotation, bytes, delete, is_block, json_of, patch, size};
use crate::shared::storage_tasks::{self, Deletions, LOCAL_OWNER, is_reporting, report_of, reporting_nodes};

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "local_storage",
    component: DRIVER,
    workers: 4,
    watches: &[
        Watch::of(NODES, of_node),
        Watch::of(PERSISTENT_VOLUME_CLAIMS, of_claim),
        Watch::of(PERSISTENT_VOLUMES, of_volume),
        Watch::of(STORAGE_CLASSES, of_class),
        Watch::of(CSI_DRIVERS, of_driver),
        Watch::of(CSI_STORAGE_CAPACITIES, of_capacity),
        Watch::of(NODE_STORAGES, of_node_storage),
        Watch::of(VOLUME_BACKUP_POLICIES, of_policy),
        Watch::of(VOLUME_BACKUPS, of_backup),
        Watch::of(BACKUP_REHEARSALS, of_rehearsal),
        Watch { resource: None, keys: of_snapshot_api },
    ],
    reconcile: |context, item| {
        Some(match () {
            () if item.resource == NODES => reconcile_node(context, &item.key.name),
            () if item.resource == PERSISTENT_VOLUME_CLAIMS => claims::explain(context.caches, &item.key),
            () if item.resource == VOLUME_BACKUP_POLICIES => backup_objects::reconcile(context, &item.key),
            () if item.resource == BACKUP_REHEARSALS => rehearsals::reconcile(context, &item.key),
            () if item.resource == VOLUME_SNAPSHOTS => snapshots::reconcile(context, &item.key),
            () if item.resource == VOLUME_SNAPSHOT_CONTENTS => snapshots::reconcile_content(context, &item.key),
            () if item.resource == CSI_DRIVERS => classes::ensure_driver(context.caches),
            () if &*item.key.name == CREATE_CLASSES => classes::create(context.caches),
            () if &*item.key.name == RESTORE_CLASSES => classes::restore(context),
            () => classes::adjust(context.caches),
        })
    },
};

/// The key for creating the built-in classes. No class can have this name.
const CREATE_CLASSES: &str = "*";
/// The same after a deletion.
const RESTORE_CLASSES: &str = "*deleted";

/// The work for one node.
struct NodePlan<'a> {
    caches: &'a Caches,
    name: &'a str,
    /// Null if the node does not exist.
    node: Value,
    report: Option<NodeStorageStatus>,
    /// The bytes that no image has or has been promised.
    room: u64,
    /// The number of images, including those that the node has not created yet.
    images: usize,
    /// What the node is to do, by key.
    tasks: BTreeMap<String, Task>,
    turns: Turns,
    now: Timestamp,
    /// These do not depend on each other.
    requests: Vec<PlannedRequest>,
    plan: Plan,
}

impl NodePlan<'_> {
    /// Gives the node a task when it is its namespace's turn, and returns how its last attempt has ended.
    fn want(&mut self, task: Task) -> Option<Outcome> {
        let failure = |error: String| Some(Outcome { error: Some(error), ..Outcome::default() });
        let Some(report) = self.report.as_ref().filter(|report| report.takes_tasks) else {
            return failure(format!("node {} is gone, or its agent has not reported its storage", self.name));
        };
        let key = storage_tasks::key(LOCAL_OWNER, &task);
        let mut outcome = None;
        if self.turns.admit(&key, &task) {
            outcome = report.outcomes.get(&key).cloned();
            self.tasks.insert(key, task);
        }
        outcome.or_else(|| {
            self.is_unreachable().then(|| failure(format!("node {} is unreachable: bring it back", self.name)))?
        })
    }

    /// Writes the node's tasks, and what it must delete.
    fn instruct(&mut self, mut deletions: Deletions) {
        for task in self.tasks.values().chain(self.turns.waiting()) {
            if let Task::Copy(copy) = task {
                deletions.delete.remove(&copy.from);
            }
        }
        // It comes first, because a plan ends where one namespace's writes are throttled.
        self.requests.splice(0..0, storage_tasks::assign(self.caches, self.name, LOCAL_OWNER, &self.tasks));
        self.requests.extend(storage_tasks::request_deletions(self.caches, self.name, &deletions));
    }
}

fn reconcile_node(context: &Context<'_>, name: &str) -> Plan {
    let caches = context.caches;
    let [mut volumes, claims, contents] = [PERSISTENT_VOLUMES, PERSISTENT_VOLUME_CLAIMS, VOLUME_SNAPSHOT_CONTENTS]
        .map(|resource| Vec::from_iter(caches.of(&resource).by_term(&[TERM, name].concat()).iter().map(json_of)));
    let node = caches.named(&NODES, name).as_ref().map_or_default(json_of);
    let report = report_of(caches, name);
    let (room, images) = report.as_ref().map_or((0, 0), |report| (report.available, report.images.len()));
    let tasks = BTreeMap::new();
    let now = context.now;
    let requests = Vec::new();
    let plan = Plan::default();
    let turns = Turns::new(storage_tasks::given_tasks(caches, name, LOCAL_OWNER), report.as_ref());
    volumes.sort_by_cached_key(backups::last_ended);
    let mut work = NodePlan { caches, name, node, report, room, images, tasks, turns, now, requests, plan };
    work.count_promises(&volumes);
    for claim in &claims {
        work.provision(claim);
    }
    let deleted_snapshots =
        Vec::from_iter(contents.iter().filter_map(|content| work.tend_snapshot(content, &contents)));
    let deleted_volumes = work.tend_volumes(&volumes);
    let mut deletions = trash::deletions(&deleted_volumes, &volumes, work.report.as_ref());
    deletions.delete.extend(deleted_snapshots);
    work.warn_of_orphans(&volumes, &claims);
    work.rehearse();
    work.suspect_repositories();
    work.tell_waiting();
    work.publish_capacity();
    if !work.node.is_null() {
        work.instruct(deletions);
    }
    work.plan.together(work.requests);
    work.plan
}

fn wake_classes(wake: &mut Waker<'_>) {
    wake.named(CSI_DRIVERS, DRIVER);
    wake.named(STORAGE_CLASSES, CREATE_CLASSES);
}

fn of_node(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let (caches, name) = (occurrence.caches, &occurrence.key.name);
    let [reported, reports] =
        [occurrence.before, occurrence.after].map(|node| node.is_some_and(|it| is_reporting(caches, it)));
    if reports && !reported {
        wake_classes(wake);
    }
    if reported || reports || caches.of(&PERSISTENT_VOLUMES).count_by_term(&[TERM, &**name].concat()) > 0 {
        wake.named(NODES, name.clone());
    }
}

fn of_node_storage(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if occurrence.before.is_none() {
        wake_classes(wake);
    }
    wake.named(NODES, occurrence.key.name.clone());
    wake.all(BACKUP_REHEARSALS, occurrence.caches.of(&BACKUP_REHEARSALS).list());
}

fn of_rehearsal(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    wake.key(BACKUP_REHEARSALS, occurrence.key.clone());
    occurrence.both().flat_map(|entry| rehearsals::running(entry)).for_each(|trial| wake.named(NODES, trial.node));
}

/// Wakes the objects that show a claim's backups, and the node that makes them.
fn wake_backups(caches: &Caches, claim: &Key, wake: &mut Waker<'_>) {
    wake.key(VOLUME_BACKUP_POLICIES, claim.clone());
    caches
        .volumes_claimed_by(claim)
        .iter()
        .filter_map(|volume| node_of(volume))
        .for_each(|node| wake.named(NODES, node));
}

fn of_policy(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    wake_backups(occurrence.caches, occurrence.key, wake);
}

fn of_backup(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    for (claim, is_request) in occurrence.both().filter_map(|entry| caches::storage_tasks::claim_of_backup(entry)) {
        match is_request {
            true => wake_backups(occurrence.caches, &claim, wake),
            false => wake.key(VOLUME_BACKUP_POLICIES, claim),
        }
    }
}

fn of_volume(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    for entry in occurrence.both() {
        node_of(entry).into_iter().for_each(|node| wake.named(NODES, node));
        let claim = Some(key_of(PersistentVolume::of(&json_of(entry)).spec().claim_ref()))
            .filter(|claim| !claim.name.is_empty());
        claim.into_iter().for_each(|claim| wake.key(VOLUME_BACKUP_POLICIES, claim));
    }
}

fn of_claim(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    occurrence.both().filter_map(|claim| node_of(claim)).for_each(|node| wake.named(NODES, node));
    wake.key(VOLUME_BACKUP_POLICIES, occurrence.key.clone());
    let claim = occurrence.after.or(occurrence.before).map_or_default(json_of);
    match Claim::of(&claim).spec().volume_name() {
        "" => wake.key(PERSISTENT_VOLUME_CLAIMS, occurrence.key.clone()),
        name => {
            let volume = occurrence.caches.named(&PERSISTENT_VOLUMES, name);
            if let Some(node) = volume.and_then(|volume| node_of(&volume)) {
                wake.named(NODES, node);
            }
        }
    }
}

fn of_class(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    wake.named(STORAGE_CLASSES, classes::DEFAULT);
    if occurrence.after.is_none() {
        wake.named(STORAGE_CLASSES, RESTORE_CLASSES);
    }
    if occurrence.both().any(|class| mentions(class, DRIVER)) {
        reporting_nodes(occurrence.caches).into_iter().for_each(|node| wake.named(NODES, node));
    }
    if occurrence.both().any(|class| mentions(class, kontiki_api::volume_backup::annotation::EVERY)) {
        wake.all(VOLUME_BACKUP_POLICIES, occurrence.caches.of(&PERSISTENT_VOLUME_CLAIMS).list());
    }
}

fn of_snapshot_api(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let (caches, resource) = (occurrence.caches, occurrence.resource);
    if resource.group != VOLUME_SNAPSHOTS.group {
        return;
    }
    if *resource == VOLUME_SNAPSHOT_CLASSES {
        return wake.all(VOLUME_SNAPSHOTS, caches.of(&VOLUME_SNAPSHOTS).list());
    }
    for entry in occurrence.both() {
        let object = json_of(entry);
        if *resource == VOLUME_SNAPSHOTS {
            wake.key(VOLUME_SNAPSHOTS, occurrence.key.clone());
            wake.named(VOLUME_SNAPSHOT_CONTENTS, snapshots::content_name(&object));
        } else if *resource == VOLUME_SNAPSHOT_CONTENTS {
            wake.key(VOLUME_SNAPSHOT_CONTENTS, occurrence.key.clone());
            wake.key(VOLUME_SNAPSHOTS, key_of(VolumeSnapshotContent::of(&object).spec().volume_snapshot_ref()));
            node_of_content(entry).into_iter().for_each(|node| wake.named(NODES, node));
        }
    }
}

fn of_driver(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if &*occurrence.key.name == DRIVER {
        wake.key(CSI_DRIVERS, occurrence.key.clone());
    }
}

fn of_capacity(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    for entry in occurrence.both().filter(|entry| capacity::is_ours(entry)) {
        for owner in &entry.object.header().owner_references {
            wake.named(NODES, &*owner.name);
        }
    }
}

#[cfg(test)]
mod backup_tests;
#[cfg(test)]
mod rehearsal_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod turn_tests;

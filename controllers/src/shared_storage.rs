//! The provisioner of shared claims (docs/decisions/0088). A key is a volume's handle.
//!
//! A node with the engine's client creates the directory before the PersistentVolume exists, and deletes it before that goes.

use std::collections::BTreeMap;
use std::time::Duration;

use apimachinery::view::core::v1::{Node, PersistentVolume, PersistentVolumeClaim as Claim, TopologySelectorTerm};
use apimachinery::view::storage::v1::StorageClass;
use apimachinery::view::{self, Entries, List, View as _};
use client::Key;
use client::matching::term_matches;
use client::storage::CsiVolume;
use k8s_openapi::api::core::v1::{NodeSelectorTerm, Secret};
use kontiki_api::build;
use kontiki_api::local_storage::is_handle;
use kontiki_api::node_storage::{NodeStorageStatus, Outcome, ProvideTask, SecretReference, SharedDirectory, Task};
use kontiki_api::shared_storage::{DRIVER, Engine, GLUSTER_SERVER, SECRET_NAME, SECRET_NAMESPACE, Share};
use serde_json::{Value, json};

use crate::framework::caches::resources::{
    NODE_STORAGES, NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, SECRETS,
};
use crate::framework::caches::storage_tasks::{owners, shared_handle};
use crate::framework::caches::{Cached, mentions};
use crate::framework::plan::{Plan, PlannedRequest, normal};
use crate::framework::{Context, Controller, Occurrence, Waker, Watch};
use crate::meta::fnv1a;
use crate::shared::storage_objects::{
    PROVISIONING_FAILED, about, bytes, capacity, claim_of, class_of_pending, create_volume, delete, get, handle,
    is_block, is_deleting, json_of, let_go, new_volume, patch, reclaim_policy, requested, storage,
};
use crate::shared::storage_tasks::{self, report_of, reporting_nodes};

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "shared_storage",
    component: DRIVER,
    workers: 4,
    watches: &[
        Watch::of(PERSISTENT_VOLUME_CLAIMS, of_claim),
        Watch::of(PERSISTENT_VOLUMES, of_volume),
        // A class names the Secret with its key, so that cache must be listed first.
        Watch::of(SECRETS, |_, _| {}),
        Watch::of(NODE_STORAGES, of_tasks),
        Watch::of(NODES, of_node),
    ],
    reconcile: |context, item| Some(reconcile(context, &item.key.name)),
};

/// Keeps a volume that is deleted before its claim until its directory is gone.
const FINALIZER: &str = "shared.kontiki.io/delete-data";
/// How often a volume with a problem is looked at: its class, its Secret or a node may have been repaired.
const RETRY: Duration = Duration::from_secs(10);
/// A task that fails goes to the next node after this many seconds.
const TURN_SECONDS: u64 = 60;
/// On one node. More would take the room of its backups.
const TASKS_MAX: usize = 200;

/// The work for one volume.
struct Work<'a> {
    context: &'a Context<'a>,
    handle: &'a str,
    /// The nodes that may mount the volume; empty for all. No other gets its task, which may hold a key.
    allowed: Vec<NodeSelectorTerm>,
    /// The node that is to have a task, and that task.
    assigned: Option<(String, Task)>,
    /// These do not depend on each other.
    requests: Vec<PlannedRequest>,
    plan: Plan,
}

fn reconcile(context: &Context<'_>, handle: &str) -> Plan {
    let caches = context.caches;
    let mut work =
        Work { context, handle, allowed: Vec::new(), assigned: None, requests: Vec::new(), plan: Plan::default() };
    let name = CsiVolume { driver: DRIVER.to_owned(), handle: handle.to_owned() }.unique_name();
    let volumes = Vec::from_iter(caches.naming_csi_volume(&PERSISTENT_VOLUMES, &name).iter().map(json_of));
    if let Some(claim) = caches.claim_of_shared_handle(handle).filter(|_| volumes.is_empty()) {
        work.provision(&json_of(&claim));
    }
    for volume in &volumes {
        let terms = PersistentVolume::of(volume).spec().node_affinity().required().node_selector_terms();
        work.allowed = serde_json::from_value(terms.to_json()).unwrap_or_default();
        match claim_of(caches, volume) {
            Some(claim) => work.expand(volume, &claim),
            None => work.reclaim(volume, volumes.len() > 1),
        }
    }
    let Work { assigned, mut requests, mut plan, .. } = work;
    let mut nodes = BTreeMap::from_iter(caches.nodes_with_task(handle).into_iter().map(|node| (node, BTreeMap::new())));
    nodes.extend(assigned.map(|(node, task)| (node, [(storage_tasks::key(handle, &task), task)].into())));
    requests.extend(nodes.iter().filter_map(|(node, tasks)| storage_tasks::assign(caches, node, handle, tasks)));
    plan.together(requests);
    plan
}

fn check_claim(claim: &Value) -> Result<(), String> {
    let spec = Claim::of(claim).spec();
    let why = if is_block(claim) {
        "a shared volume is a directory: use the volumeMode Filesystem"
    } else if spec.selector().is_set() {
        "a claim with a selector is not provisioned: remove the selector, or create a matching volume"
    } else if spec.data_source().is_set() || spec.data_source_ref().is_set() {
        "shared volumes have no snapshots or clones: remove dataSource, and copy the data with a Job"
    } else if !spec.volume_attributes_class_name().unwrap_or_default().is_empty() {
        "shared volumes have no attributes: remove volumeAttributesClassName"
    } else {
        return Ok(());
    };
    Err(why.to_owned())
}

impl Work<'_> {
    fn warn(&mut self, object: &Value, reason: &str, why: String) {
        self.plan.warn(&about(object), reason, why);
        self.plan.wake(RETRY);
    }

    /// From a class's parameters or a volume's attributes, and its mount options.
    fn directory<'a>(
        &self,
        parameters: Entries<'a, &'a str>,
        options: List<'a, &'a str>,
    ) -> Result<SharedDirectory, String> {
        let share =
            Share::parse(&serde_json::from_value(parameters.to_json()).unwrap_or_default(), &options.to_strings());
        let share = share.map_err(|why| format!("create the class again, and {why}"))?;
        let [namespace, name] =
            [SECRET_NAMESPACE, SECRET_NAME].map(|name| parameters.get(name).unwrap_or_default().trim().to_owned());
        let secret_ref = (share.engine == Engine::CephFs).then(|| build!(SecretReference { namespace, name }));
        let key = secret_ref.as_ref().map(|secret| {
            let key = Key::new(secret.namespace.as_str(), secret.name.as_str());
            let value = self.context.caches.typed::<Secret>(&key).and_then(|secret| secret.data?.remove("key"));
            let missing = || format!("create the Secret {key} with the Ceph user's key as its entry \"key\"");
            value.map(|value| String::from_utf8_lossy_owned(value.0)).ok_or_else(missing)
        });
        Ok(build!(SharedDirectory { share, secret_ref, key: key.transpose()?, handle: self.handle.to_owned() }))
    }

    /// Has a node carry the task out, and returns whether it is done.
    fn run(&mut self, task: Task) -> Result<bool, String> {
        let Some(directory) = task.directory() else { return Ok(false) };
        let (caches, engine) = (self.context.caches, directory.share.engine);
        let needs_server = engine == Engine::GlusterFs && directory.share.quota;
        let can = |name: &str| {
            let node = get(caches, &NODES, "", name)?;
            let labels = serde_json::from_value(view::metadata(&node).labels().to_json()).unwrap_or_default();
            let is_allowed =
                self.allowed.is_empty() || self.allowed.iter().any(|term| term_matches(term, name, &labels));
            let mut conditions = Node::of(&node).status().conditions().iter();
            let is_ready = conditions.any(|it| it.type_() == "Ready" && it.status() == "True");
            let has = |report: &NodeStorageStatus| {
                report.engines.contains(engine.name()) && (!needs_server || report.engines.contains(GLUSTER_SERVER))
            };
            report_of(caches, name).filter(|report| is_ready && is_allowed && has(report))
        };
        let key = storage_tasks::key(self.handle, &task);
        let present = caches
            .nodes_with_task(self.handle)
            .into_iter()
            .find_map(|node| Some((can(&node)?.outcomes.remove(&key), node)));
        let error = match present {
            Some((Some(Outcome { error: Some(why), .. }), node)) => Some(format!("on node {node}, {why}")),
            Some((outcome, node)) => {
                self.assigned = Some((node, task));
                return Ok(outcome.is_some());
            }
            None => None,
        };
        let able = Vec::from_iter(reporting_nodes(caches).into_iter().filter(|node| can(node).is_some()));
        let turn =
            u64::from(fnv1a(&[self.handle.as_bytes()])) + self.context.now.as_second().unsigned_abs() / TURN_SECONDS;
        let Some(at) = turn.checked_rem(able.len() as u64).and_then(|at| usize::try_from(at).ok()) else {
            let package = if needs_server { "glusterfs-server" } else { engine.package() };
            return Err(format!("no ready node can use {}: install the package {package} on the nodes", engine.name()));
        };
        if error.is_none() && caches.owners_of_tasks(&able[at]).len() >= TASKS_MAX {
            return Err(format!("node {} has {TASKS_MAX} tasks for shared volumes, so this one waits", able[at]));
        }
        self.assigned = Some((able[at].clone(), task));
        error.map_or(Ok(false), Err)
    }

    fn provision(&mut self, claim: &Value) {
        let Some(class) = class_of_pending(self.context.caches, claim, DRIVER) else { return };
        let parameters = StorageClass::of(&class).parameters();
        self.allowed = StorageClass::of(&class).allowed_topologies().iter().filter_map(node_selector_term).collect();
        let directory =
            check_claim(claim).and_then(|()| self.directory(parameters, StorageClass::of(&class).mount_options()));
        match directory.and_then(|directory| {
            self.run(Task::Provide(build!(ProvideTask { directory, bytes: requested(claim), creates: true })))
        }) {
            Err(why) => self.warn(claim, PROVISIONING_FAILED, why),
            Ok(false) => {}
            Ok(true) => {
                let mut body = new_volume(claim, &class, FINALIZER, &parameters.to_json());
                if let (Some(namespace), Some(name)) = (parameters.get(SECRET_NAMESPACE), parameters.get(SECRET_NAME)) {
                    let secret = json!({"namespace": namespace.trim(), "name": name.trim()});
                    PersistentVolume::edit(&mut body).spec().csi().node_stage_secret_ref().set_json(secret);
                }
                if !self.allowed.is_empty() {
                    let affinity = json!({"required": {"nodeSelectorTerms": self.allowed}});
                    PersistentVolume::edit(&mut body).spec().node_affinity().set_json(affinity);
                }
                self.requests.push(create_volume(claim, body));
            }
        }
    }

    fn directory_of(&self, volume: &Value) -> Result<SharedDirectory, String> {
        let spec = PersistentVolume::of(volume).spec();
        self.directory(spec.csi().volume_attributes(), spec.mount_options())
    }

    /// Raises the quota, then the volume's capacity, then the claim's.
    fn expand(&mut self, volume: &Value, claim: &Value) {
        let request = storage(Claim::of(claim).spec().resources().requests());
        let size = storage(PersistentVolume::of(volume).spec().capacity());
        let status = Claim::of(claim).status();
        if status.phase() != "Bound" || bytes(request) <= bytes(storage(status.capacity())) {
            return;
        }
        if bytes(request) <= capacity(volume) {
            let message = format!("The volume has {}", size.as_str().unwrap_or_default());
            let done = normal(&about(claim), "VolumeResizeSuccessful", message);
            let change = json!({"status": {"capacity": {"storage": size}}});
            return self.requests.push(patch(PERSISTENT_VOLUME_CLAIMS, claim, "status", change).say(done));
        }
        let raised = self.directory_of(volume).and_then(|directory| match directory.share.quota {
            true => self.run(Task::Provide(build!(ProvideTask { directory, bytes: bytes(request) }))),
            false => Ok(true),
        });
        match raised {
            Err(why) => self.warn(claim, "VolumeResizeFailed", why),
            Ok(true) => self.requests.push(patch(
                PERSISTENT_VOLUMES,
                volume,
                "",
                json!({"spec": {"capacity": {"storage": request}}}),
            )),
            Ok(false) => {}
        }
    }

    /// Takes the next step for a volume without a claim.
    fn reclaim(&mut self, volume: &Value, has_twin: bool) {
        let phase = PersistentVolume::of(volume).status().phase();
        let is_due = phase == "Released" && reclaim_policy(volume) == "Delete";
        let is_settled = match is_due && !has_twin && is_handle(self.handle) {
            true => self.directory_of(volume).and_then(|directory| self.run(Task::Remove(directory))),
            // The binder has yet to release a volume that is still Bound or Pending.
            false => Ok(matches!(phase, "Released" | "Available" | "Failed") && is_deleting(volume)),
        };
        match is_settled {
            Err(why) => {
                let other = "To forget the directory instead, set the reclaim policy to Retain and delete the volume";
                self.warn(volume, "VolumeFailedDelete", format!("{why}. {other}"));
            }
            Ok(true) if !is_deleting(volume) => {
                self.requests.push(delete(PERSISTENT_VOLUMES, volume, "its directory has been removed"))
            }
            Ok(true) => self.requests.extend(let_go(PERSISTENT_VOLUMES, volume, FINALIZER)),
            Ok(false) => {}
        }
    }
}

fn node_selector_term(topology: TopologySelectorTerm<'_>) -> Option<NodeSelectorTerm> {
    let expressions = topology.match_label_expressions().iter();
    let expressions = expressions.map(|it| json!({"key": it.key(), "operator": "In", "values": it.values().to_json()}));
    serde_json::from_value(json!({"matchExpressions": Vec::from_iter(expressions)})).ok()
}

fn wake_volume(volume: &Cached, wake: &mut Waker<'_>) {
    if mentions(volume, DRIVER) {
        wake.named(PERSISTENT_VOLUMES, handle(&json_of(volume)));
    }
}

fn of_claim(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    occurrence
        .both()
        .filter_map(|claim| shared_handle(claim))
        .for_each(|handle| wake.named(PERSISTENT_VOLUMES, handle));
    occurrence.caches.volumes_claimed_by(occurrence.key).iter().for_each(|volume| wake_volume(volume, wake));
}

fn of_volume(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    occurrence.both().for_each(|volume| wake_volume(volume, wake));
}

fn wake_owners(owners: &[String], wake: &mut Waker<'_>) {
    owners
        .iter()
        .filter(|owner| *owner != storage_tasks::LOCAL_OWNER)
        .for_each(|owner| wake.named(PERSISTENT_VOLUMES, owner.as_str()));
}

fn of_tasks(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    occurrence.both().for_each(|entry| wake_owners(&owners(entry), wake));
}

fn of_node(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    wake_owners(&occurrence.caches.owners_of_tasks(&occurrence.key.name), wake);
}

#[cfg(test)]
mod tests;

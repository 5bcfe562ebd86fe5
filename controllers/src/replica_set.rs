//! The ReplicaSet controller: maintains the requested number of pods.
//!
//! It adopts matching orphans, releases pods that no longer match, creates pods in growing batches (slow start), and
//! deletes by upstream's ranking (`ActivePodsWithRanks`). A template change does not affect running pods: that is the
//! job of [`crate::deployment`].

use std::time::Duration;

use apimachinery::env::InjectedBug;
use apimachinery::selector::LabelSelector;
use client::Resource;
use client::matching::label_selector;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::ReplicaSet;

use crate::framework::caches::resources::{PODS, REPLICA_SETS};
use crate::framework::caches::{Cached, Caches, decode};
use crate::framework::plan::{Burst, Plan, PlannedRequest};
use crate::framework::{Context, Controller, Failures, Item, Occurrence, Verb, Waker, Watch, controller_of, itself};
use crate::meta::{self, Names};
use crate::pod_digest::PodDigest;
use crate::shared::batching::pause_left;
use crate::shared::pod_control::{Claim, Owner, reassign, views, wake_adopters};
use crate::shared::wall_clock;

pub(crate) mod ranking;
mod status;

pub use crate::shared::pod_control::PodView;

/// As upstream: more than this at a time starves other controllers.
const BURST: usize = 500;

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "replica_set",
    component: "replicaset-controller",
    workers: 4,
    watches: &[Watch::of(REPLICA_SETS, itself), Watch::of(PODS, |change, wake| of_pod(&REPLICA_SET, change, wake))],
    reconcile: |context, item| gather(&REPLICA_SET, context, item),
};

/// A kind that works as a ReplicaSet does.
pub(crate) struct Kind {
    pub(crate) api_version: &'static str,
    pub(crate) name: &'static str,
    pub(crate) resource: Resource,
    /// An object of this kind as a ReplicaSet.
    pub(crate) read: fn(&Cached) -> Option<ReplicaSet>,
}

static REPLICA_SET: Kind =
    Kind { api_version: "apps/v1", name: "ReplicaSet", resource: REPLICA_SETS, read: |entry| decode(entry) };

impl Kind {
    fn owner<'a>(&self, replica_set: &'a ReplicaSet) -> Owner<'a> {
        Owner { api_version: self.api_version, kind: self.name, metadata: &replica_set.metadata }
    }
}

/// All that is looked at.
pub struct View<'a> {
    /// The object.
    pub replica_set: &'a ReplicaSet,
    /// Every pod that is its own, or might become so.
    pub pods: &'a [PodView<'a>],
    /// The nodes of all pods of the same Deployment, with repetition: fuller nodes lose pods first.
    pub related_nodes: &'a [&'a str],
    /// The time of day.
    pub now: Timestamp,
    /// For pod names.
    pub seed: u64,
    /// What failed of the last plan.
    pub last_failures: &'a Failures,
}

/// The pods by their relation to the replica set.
#[derive(Default)]
struct Pods<'a> {
    /// Its own that count as replicas.
    active: Vec<PodView<'a>>,
    /// How many of its own are being deleted and still run.
    terminating: usize,
    /// How many are yet to be adopted or released.
    changing_owner: usize,
}

/// A status that is not urgent waits for the `pause`.
fn reconcile(kind: &Kind, view: &View<'_>, pause: Option<Duration>) -> Plan {
    let mut plan = Plan::default();
    let replica_set = view.replica_set;
    let Some(selector) = label_selector(&replica_set.spec.selector) else {
        return plan;
    };
    let pods = claim(&mut plan, kind, view, &selector);
    let is_deleting = replica_set.metadata.deletion_timestamp.is_some();
    let verb = if is_deleting { None } else { manage(&mut plan, kind.owner(replica_set), view, &pods) };
    status::report(&mut plan, kind, view, &pods, verb, pause);
    plan
}

/// Adopts and releases active pods. Nothing else in the plan relies on that.
fn claim<'a>(plan: &mut Plan, kind: &Kind, view: &View<'a>, selector: &LabelSelector) -> Pods<'a> {
    let owner = kind.owner(view.replica_set);
    let mut pods = Pods::default();
    let mut patches = Vec::new();
    for pod in view.pods.iter().filter(|pod| !pod.digest.is_finished()) {
        match (owner.claim(selector, pod.object), pod.digest.is_active()) {
            (Claim::Owned, true) => pods.active.push(*pod),
            (Claim::Owned, false) => pods.terminating += 1,
            (Claim::Release, true) => patches.push(owner.release(PODS, pod.object)),
            (Claim::Adopt, true) => patches.push(owner.adopt(PODS, pod.object)),
            _ => {}
        }
    }
    pods.changing_owner = patches.len();

    let mut reassignment = Plan::default();
    reassign(&mut reassignment, kind.resource.clone(), owner.metadata, patches);
    plan.independent(reassignment);
    pods
}

/// Creates what is missing, or deletes what is too much, and returns which.
///
/// A pod whose owner is changing is neither replaced nor deleted, so the writes are right whether or not that change succeeds.
fn manage(plan: &mut Plan, owner: Owner<'_>, view: &View<'_>, pods: &Pods<'_>) -> Option<Verb> {
    let wanted = view.replica_set.spec.replicas.unwrap_or(1);
    let wanted = usize::try_from(wanted).unwrap_or(0);
    let missing = wanted.saturating_sub(pods.active.len() + pods.changing_owner).min(BURST);
    let surplus = pods.active.len().saturating_sub(wanted).min(BURST);

    if missing > 0 {
        let mut names = Names::new(view.seed);
        plan.slow_start(Burst::default().take((0..missing).map(|_| create(owner, view.replica_set, &mut names))));
        Some(Verb::Create)
    } else if surplus > 0 {
        let victims = ranking::first_to_go(&pods.active, view.related_nodes, view.now, surplus);
        plan.together(victims.iter().map(|pod| owner.delete(pod)));
        Some(Verb::Delete)
    } else {
        None
    }
}

fn create(owner: Owner<'_>, replica_set: &ReplicaSet, names: &mut Names) -> PlannedRequest {
    let base = format!("{}-", meta::name(replica_set));
    let name = names.generate(&base);
    owner.create(&owner.pod(replica_set.spec.template.clone().unwrap_or_default(), base, name))
}

/// When a pod becomes available, or `None` when it already is; the outer `None`: it is not even ready.
pub(crate) fn available_in(digest: &PodDigest, min_ready_seconds: i32, now: Timestamp) -> Option<Option<Duration>> {
    let since = digest.ready_since?;
    let min_ready = SignedDuration::from_secs(i64::from(min_ready_seconds));
    let left = min_ready - wall_clock::age(since, now);
    Some(Duration::try_from(left).ok().filter(|left| min_ready_seconds > 0 && !left.is_zero()))
}

pub(crate) fn gather(kind: &Kind, context: &Context<'_>, item: &Item) -> Option<Plan> {
    let caches = context.caches;
    let entry = caches.get(&kind.resource, &item.key)?;
    let replica_set = (kind.read)(&entry)?;
    let uid = replica_set.metadata.uid.as_deref()?;
    let mut entries = caches.of(&PODS).owned_by(uid);
    let pause = pause_left(context, &entry, entries.len());
    // A pod that names it as an owner, but has no controller, is among the orphans.
    entries.retain(|pod| meta::controller_uid(&pod.object).is_some());
    entries.extend(caches.orphan_pods(&item.key.namespace));
    let mut pods = views(&entries);
    if kind.name == "ReplicationController" && context.env.has(InjectedBug::IgnorePendingReplicas) {
        // Only a few, or there would be no end of new pods.
        let mut ignored = 0..4;
        pods.retain(|pod| pod.digest.ready_since.is_some() || ignored.next().is_none());
    }
    let related = related_pods(caches, &replica_set);
    let related_nodes: Vec<&str> = views(&related).iter().filter(|pod| pod.digest.is_active()).map(node).collect();
    Some(reconcile(
        kind,
        &View {
            replica_set: &replica_set,
            pods: &pods,
            related_nodes: &related_nodes,
            now: context.now,
            seed: context.seed,
            last_failures: &context.last_failures,
        },
        pause,
    ))
}

fn node<'a>(pod: &PodView<'a>) -> &'a str {
    &pod.digest.node
}

/// The pods of all replica sets of the same Deployment.
fn related_pods(caches: &Caches, replica_set: &ReplicaSet) -> Vec<Cached> {
    let owners = replica_set.metadata.owner_references.iter().flatten();
    let Some(owner) = owners.into_iter().find(|owner| owner.controller == Some(true)) else { return Vec::new() };
    let siblings = caches.of(&REPLICA_SETS).owned_by(&owner.uid);
    siblings.iter().flat_map(|sibling| caches.of(&PODS).owned_by(&sibling.object.header().uid)).collect()
}

/// A pod wakes its replica set; an orphan that is new or was relabelled wakes those that may adopt it.
pub(crate) fn of_pod(kind: &Kind, occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    controller_of(occurrence, kind.name, &kind.resource, wake);
    wake_adopters(occurrence, &kind.resource, &|entry| label_selector(&(kind.read)(entry)?.spec.selector), wake);
}

#[cfg(test)]
mod tests;

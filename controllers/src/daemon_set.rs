//! The DaemonSet controller: runs one pod on every eligible node.
//!
//! The controller chooses the nodes and pins each pod with a node affinity; the scheduler binds it. Templates are kept
//! as ControllerRevisions for `kubectl rollout history` and `undo`, and a pod's label names its revision. Rules,
//! numbers and messages are upstream's. A node's count of consecutive failures is kept in a pod annotation, so the
//! back-off survives a leader change.

use std::collections::BTreeMap;

use client::matching::label_selector;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet};

use crate::framework::caches::resources::{CONTROLLER_REVISIONS, DAEMON_SETS, NODES, PODS};
use crate::framework::caches::{Cached, decode};
use crate::framework::plan::{Plan, PlannedRequest};
use crate::framework::{Context, Controller, Item, Occurrence, Waker, Watch, controller_of, itself};
use crate::shared::controller_revision;
use crate::shared::pod_control::{Claim, Owner, reassign, wake_adopters};

mod facts;
mod history;
mod node;
mod placement;
mod pods;
mod rolling;
mod status;
mod template;

use facts::Facts;
pub use history::Revision;
pub use node::DaemonNode;
pub use pods::DaemonPod;

const API_VERSION: &str = "apps/v1";
const KIND: &str = "DaemonSet";
/// As upstream: more than this at a time starves other controllers.
const BURST: usize = 250;

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "daemon_set",
    component: "daemonset-controller",
    workers: 2,
    watches: &[
        Watch::of(DAEMON_SETS, itself),
        Watch::of(CONTROLLER_REVISIONS, |occurrence, wake| controller_of(occurrence, KIND, &DAEMON_SETS, wake)),
        Watch::of(NODES, of_node),
        Watch::of(PODS, of_pod),
    ],
    reconcile: gather,
};

/// All that is looked at.
pub struct View<'a> {
    /// The object.
    pub daemon_set: &'a DaemonSet,
    /// All nodes.
    pub nodes: &'a [DaemonNode],
    /// Every pod that is its own, or might become so.
    pub pods: &'a [DaemonPod<'a>],
    /// Every revision that is its own, might become so, or has a name that it might choose.
    pub revisions: &'a [Revision<'a>],
    /// The time of day.
    pub now: Timestamp,
    /// For pod names, and the order of nodes.
    pub seed: u64,
}

/// What is to be done to pods.
#[derive(Default)]
struct Moves<'a> {
    delete: Vec<&'a DaemonPod<'a>>,
    create: Vec<Create>,
}

/// A pod for a node.
struct Create {
    node: String,
    /// How many pods have failed there in a row.
    failures: u32,
}

/// Decides.
pub fn reconcile(view: &View<'_>) -> Plan {
    let mut plan = Plan::default();
    let daemon_set = view.daemon_set;
    let owner = owner(daemon_set);
    let Some(selector) = label_selector(&daemon_set.spec.selector) else { return plan };
    if selector.is_everything() {
        let message = "This daemon set is selecting all pods. A non-empty selector is required.";
        plan.warn(&owner.about(), "SelectingAll", message);
        return plan;
    }
    if daemon_set.metadata.deletion_timestamp.is_some() {
        return plan;
    }

    // Without the pods that it adopts, the set would make second ones. Those that it releases count no longer.
    let own = claim(view, &selector);
    let is_adopting = !own.adoptions.is_empty();
    let patches = own.releases.into_iter().chain(own.adoptions).collect();
    let mut reassignment = Plan::default();
    reassign(&mut reassignment, DAEMON_SETS, &daemon_set.metadata, patches);
    plan.independent(reassignment);
    if is_adopting {
        return plan;
    }

    let Some(hash) = history::settle(&mut plan, view, own.revisions, &own.pods) else { return plan };
    let facts = Facts::new(view, own.pods, hash);
    let mut moves = placement::moves(&mut plan, &facts);
    if moves.delete.is_empty() && moves.create.is_empty() {
        moves = rolling::moves(&facts);
    }
    moves.add_to(&mut plan, &facts);
    status::report(&mut plan, &facts);
    plan
}

impl Moves<'_> {
    /// A new pod needs only the deletions on its own node, so that failed pods cannot pile up. A surge has room for a second pod.
    fn add_to(mut self, plan: &mut Plan, facts: &Facts<'_>) {
        let mut by_node: BTreeMap<&str, Plan> = BTreeMap::new();
        self.delete.truncate(BURST);
        for pods in self.delete.chunk_by(|left, right| left.node == right.node) {
            let deletions = pods.iter().map(|pod| owner(facts.daemon_set).delete(&pod.view));
            by_node.entry(&pods[0].node).or_default().together(deletions);
        }

        // Each plan begins elsewhere, or a pod that is refused for its node would always end the slow start.
        let first = usize::try_from(facts.seed).unwrap_or_default().checked_rem(self.create.len());
        self.create.rotate_left(first.unwrap_or_default());
        self.create.truncate(BURST);
        let mut others = Vec::new();
        for (create, request) in self.create.iter().zip(template::creations(facts, &self.create)) {
            let has_room = facts.may_surge() && facts.pods_on(&create.node).len() < 2;
            match by_node.get_mut(&*create.node) {
                Some(deletions) if !has_room => deletions.request(request),
                _ => others.push(request),
            }
        }

        plan.independent(Plan::of(by_node.into_values()));
        plan.slow_start(others);
    }
}

fn owner(daemon_set: &DaemonSet) -> Owner<'_> {
    Owner { api_version: API_VERSION, kind: KIND, metadata: &daemon_set.metadata }
}

/// The pods and revisions that are its own, and the patches that make or unmake others so.
#[derive(Default)]
struct Own<'a> {
    pods: Vec<&'a DaemonPod<'a>>,
    revisions: Vec<&'a ControllerRevision>,
    adoptions: Vec<PlannedRequest>,
    releases: Vec<PlannedRequest>,
}

fn claim<'a>(view: &View<'a>, selector: &apimachinery::selector::LabelSelector) -> Own<'a> {
    let owner = owner(view.daemon_set);
    let mut own = Own::default();
    for pod in view.pods {
        let object = pod.view.object;
        match owner.claim(selector, object) {
            Claim::Owned => own.pods.push(pod),
            Claim::Adopt => own.adoptions.push(owner.adopt(PODS, object)),
            Claim::Release => own.releases.push(owner.release(PODS, object)),
            Claim::Foreign => {}
        }
    }
    for revision in view.revisions {
        match owner.claim(selector, revision.object) {
            Claim::Owned => own.revisions.push(&revision.typed),
            Claim::Adopt => own.adoptions.push(owner.adopt(CONTROLLER_REVISIONS, revision.object)),
            Claim::Release => own.releases.push(owner.release(CONTROLLER_REVISIONS, revision.object)),
            Claim::Foreign => {}
        }
    }
    own
}

fn gather(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let caches = context.caches;
    let daemon_set: DaemonSet = caches.typed(&item.key)?;
    let uid = daemon_set.metadata.uid.as_deref()?;
    let mut entries = caches.of(&PODS).owned_by(uid);
    entries.extend(caches.orphan_pods(&item.key.namespace));
    let revisions = controller_revision::candidates(caches, &item.key, uid);
    let revisions: Vec<Revision<'_>> = revisions.iter().filter_map(Revision::of).collect();
    let nodes: Vec<DaemonNode> = caches.of(&NODES).list().iter().filter_map(DaemonNode::of).collect();
    let pods = pods::decode(&entries);
    Some(reconcile(&View {
        daemon_set: &daemon_set,
        nodes: &nodes,
        pods: &pods,
        revisions: &revisions,
        now: context.now,
        seed: context.seed,
    }))
}

/// A node that comes, goes, or may run other pods than before wakes all daemon sets.
fn of_node(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if let (Some(before), Some(after)) = (occurrence.before, occurrence.after)
        && DaemonNode::of(before) == DaemonNode::of(after)
    {
        return;
    }
    wake.all(DAEMON_SETS, occurrence.caches.of(&DAEMON_SETS).list());
}

/// A pod wakes its daemon set; an orphan that is new or was relabelled wakes those that may adopt it.
fn of_pod(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    controller_of(occurrence, KIND, &DAEMON_SETS, wake);
    let selector = |entry: &Cached| label_selector(&decode::<DaemonSet>(entry)?.spec.selector);
    wake_adopters(occurrence, &DAEMON_SETS, &selector, wake);
}

#[cfg(test)]
mod tests;

//! The node lifecycle controller: detects unreachable nodes, taints them and evicts their pods.
//!
//! A node is unreachable when this process has not *received* a lease renewal for the grace period. Timestamps in the
//! lease are ignored, so clock skew does not matter. After a late start, a stall or a loss of quorum, every node gets a
//! full grace period. Conditions and NoSchedule taints are decided per node, and NoExecute taints for all nodes
//! together (`disruption.rs`). Eviction follows the NoExecute taints and the pods' tolerations. An unreachable node
//! cannot confirm that a pod has terminated, so the pod is force-deleted after its grace period. StatefulSet pods stay
//! Terminating instead, because a replacement with the same name could run next to the original. A fenced pod is
//! removed only after its fence has killed it (`fence.rs`).

use std::time::Duration;

use apimachinery::env::Planted;
use client::{Key, simulated};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, NodeCondition, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;
use tokio::time::Instant;

use crate::framework::caches::resources::{LEASES, NODES, PODS};
use crate::framework::caches::{Cached, Digest, decode};
use crate::framework::plan::merge_diff::json as to_json;
use crate::framework::plan::{Action, Plan, normal};
use crate::framework::{Context, Controller, Item, Occurrence, Watch, itself};
use crate::meta;
use crate::node_health::is_well;

mod disruption;
mod eviction;
mod fence;
mod taints;

/// The name in the item that stands for all nodes together; no node has it.
const ALL_NODES: &str = "";
const LEASE_NAMESPACE: &str = "kube-node-lease";
const STOPPED: &str = "Kubelet stopped posting node status.";
/// An agent that is about to restart appends this to its Lease's `holderIdentity`.
const RESTARTING: &str = ":restarting";
/// Its node then gets this many grace periods. Any more, and the replacement of a fenced pod could go to the same node.
const RESTART_PERIODS: u32 = 3;
/// What a silent agent cannot vouch for.
const VOUCHED: [&str; 4] = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "node_lifecycle",
    component: "node-controller",
    workers: 4,
    watches: &[
        Watch { resource: Some(NODES), keys: itself },
        Watch { resource: Some(NODES), keys: all_nodes },
        Watch { resource: Some(LEASES), keys: of_lease },
        Watch { resource: Some(PODS), keys: of_pod },
    ],
    reconcile: |context, item| match &*item.key.name {
        ALL_NODES if !context.caches.has_disrupted_node() => Plan::default(),
        ALL_NODES => with_all_nodes(context),
        _ => gather(context, item).unwrap_or_default(),
    },
};

/// All that is looked at.
pub struct View<'a> {
    /// The node.
    pub node: &'a Node,
    /// For how long nothing was heard of it.
    pub silent_for: Duration,
    /// After which it counts as unreachable.
    pub grace: Duration,
    /// Its pods; not needed while it is well.
    pub pods: &'a [Pod],
    /// For pods that do not say.
    pub eviction_after: Duration,
    /// Whether a pod that another one of its name follows is given up with its node at once; only a planted bug does that.
    pub gives_up_named: bool,
    /// The time of day.
    pub now: Timestamp,
}

/// Decides. One move at a time: conditions, then taints, then pods; the next follows when the cache shows the last.
pub fn reconcile(view: &View<'_>) -> Plan {
    decide(view, STOPPED)
}

/// `why_silent` is the message for the conditions of a silent node.
fn decide(view: &View<'_>, why_silent: &str) -> Plan {
    let mut plan = Plan::default();
    if view.silent_for >= view.grace {
        if let Some(conditions) = unknown_conditions(view, why_silent) {
            lose(&mut plan, view, &conditions);
            return plan;
        }
    } else {
        plan.wake(view.grace - view.silent_for);
    }
    if let Some(taints) = taints::wanted(view.node, view.now) {
        plan.act(patch(view.node, json!({"spec": {"taints": taints}}), ""));
        return plan;
    }
    eviction::plan(&mut plan, view);
    plan
}

/// Everything the agent vouched for becomes unknown. `None`: it is already.
fn unknown_conditions(view: &View<'_>, message: &str) -> Option<Vec<NodeCondition>> {
    let before = view.node.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    let mut conditions = before.clone();
    for kind in VOUCHED {
        match conditions.iter_mut().find(|condition| condition.type_ == kind) {
            Some(condition) if condition.status == "Unknown" => {}
            Some(condition) => {
                condition.status = "Unknown".to_owned();
                condition.reason = Some("NodeStatusUnknown".to_owned());
                condition.message = Some(message.to_owned());
                condition.last_transition_time = Some(Time(view.now));
            }
            None => conditions.push(NodeCondition {
                type_: kind.to_owned(),
                status: "Unknown".to_owned(),
                reason: Some("NodeStatusNeverUpdated".to_owned()),
                message: Some("Kubelet never posted node status.".to_owned()),
                last_heartbeat_time: view.node.metadata.creation_timestamp.clone(),
                last_transition_time: Some(Time(view.now)),
            }),
        }
    }
    (conditions != before).then_some(conditions)
}

fn lose(plan: &mut Plan, view: &View<'_>, conditions: &[NodeCondition]) {
    plan.act(patch(view.node, json!({"status": {"conditions": to_json(&conditions)}}), "status"));
    let name = view.node.metadata.name.as_deref().unwrap_or_default();
    let mut about = meta::reference("v1", "Node", &view.node.metadata);
    // Events of nodes are looked up by name in place of the uid, as the agent writes them.
    about.uid = Some(name.to_owned());
    plan.notes.push(normal(&about, "NodeNotReady", format!("Node {name} status is now: NodeNotReady")));
}

fn patch(node: &Node, patch: serde_json::Value, subresource: &'static str) -> Action {
    let key = Key::new("", node.metadata.name.clone().unwrap_or_default());
    let patch = meta::at_revision(patch, node.metadata.resource_version.as_deref());
    Action::Patch { resource: NODES, key, subresource, patch }
}

fn gather(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let caches = context.caches;
    let entry = caches.get(&NODES, &item.key)?;
    let node: Node = decode(&NODES, &entry)?;
    let pods = if is_well(&node) { Vec::new() } else { pods_on(context, &item.key.name) };
    let gives_up_named = context.surroundings.has(Planted::GiveUpNamedPods);
    let silent_for = silent_for(context, &entry);
    let grace = context.settings.node_grace * if is_restarting(context, &item.key.name) { RESTART_PERIODS } else { 1 };
    let view = View {
        node: &node,
        silent_for,
        // The planted bug is hasty too: under faults, few leaders last a whole grace period.
        grace: grace / if gives_up_named { 3 } else { 1 },
        pods: &pods,
        eviction_after: context.settings.eviction_after,
        gives_up_named,
        now: context.now,
    };
    let mut plan = decide(&view, if missed_the_start(context, &entry, &node) { disruption::NOT_BACK } else { STOPPED });
    if grace > context.settings.node_grace && silent_for < grace {
        // A renewal ends a restart's longer grace without waking this controller.
        plan.wake(context.settings.node_grace);
    }
    if silent_for >= grace
        && let Some(entry) = caches.get(&LEASES, &Key::new(LEASE_NAMESPACE, item.key.name.clone()))
        && let Some(lease) = decode(&LEASES, &entry)
    {
        let view = fence::View {
            pods: &pods,
            lease: &lease,
            lease_age: context.instant.saturating_duration_since(caches.renewed(&entry)),
            knows_heartbeats: caches.knows_heartbeats(),
            has_healthy_node: &|| has_healthy_node(context),
            now: context.now,
        };
        fence::plan(&mut plan, &view);
    }
    Some(plan)
}

fn is_restarting(context: &Context<'_>, node: &str) -> bool {
    let entry = context.caches.get(&LEASES, &Key::new(LEASE_NAMESPACE, node));
    let holder = entry.and_then(|entry| decode::<Lease>(&LEASES, &entry)?.spec?.holder_identity);
    holder.is_some_and(|holder| holder.ends_with(RESTARTING))
}

/// Whether a node that can run pods has been healthy for a grace period.
fn has_healthy_node(context: &Context<'_>) -> bool {
    let (view, nodes) = (view_of(context, &[]), context.caches.of(&NODES).list());
    let real = nodes.iter().filter(|entry| entry.object.header().label(simulated::LABEL).is_none());
    real.filter_map(|entry| observe(context, entry)).any(|one| view.is_settled(&one))
}

fn with_all_nodes(context: &Context<'_>) -> Plan {
    let nodes: Vec<_> = context.caches.of(&NODES).list().iter().filter_map(|entry| observe(context, entry)).collect();
    disruption::reconcile(&view_of(context, &nodes))
}

fn observe(context: &Context<'_>, entry: &Cached) -> Option<disruption::Observed> {
    Some(disruption::Observed { node: decode(&NODES, entry)?, silent_for: silent_for(context, entry) })
}

fn view_of<'a>(context: &Context<'_>, nodes: &'a [disruption::Observed]) -> disruption::View<'a> {
    disruption::View {
        nodes,
        watching_for: context.instant.saturating_duration_since(context.watching_since),
        grace: context.settings.node_grace,
        now: context.now,
    }
}

fn silent_for(context: &Context<'_>, node: &Cached) -> Duration {
    context.instant.saturating_duration_since(last_heard(context, node).max(context.watching_since))
}

/// Whether a node is older than this master's start, and has not been heard of since about then.
fn missed_the_start(context: &Context<'_>, entry: &Cached, node: &Node) -> bool {
    context.caches.first_quorum().zip(node.metadata.creation_timestamp.as_ref()).is_some_and(|(start, created)| {
        let (age, grace) = (context.now.duration_since(created.0).unsigned_abs(), context.settings.node_grace);
        age > context.instant.saturating_duration_since(start) + grace && last_heard(context, entry) < start + grace
    })
}

fn last_heard(context: &Context<'_>, node: &Cached) -> Instant {
    let name = &*node.object.header().name;
    // Before it has a lease, its status is the sign of life. If its lease was deleted or emptied, it needs time to write another.
    let heard = match context.caches.get(&LEASES, &Key::new(LEASE_NAMESPACE, name)) {
        Some(lease) if renewed(&lease) => context.caches.renewed(&lease),
        Some(lease) => lease.received.max(node.received),
        None => node.received,
    };
    context.caches.reprieved(name).map_or(heard, |reprieved| reprieved.max(heard))
}

fn all_nodes(occurrence: &Occurrence<'_>, wake: &mut dyn FnMut(Item)) {
    let is_same = occurrence.before.zip(occurrence.after).is_some_and(|(before, after)| {
        let both = decode::<Node>(&NODES, before).zip(decode::<Node>(&NODES, after));
        both.is_some_and(|(before, after)| disruption::summary(&before) == disruption::summary(&after))
    });
    if !is_same {
        wake(Item::new(NODES, Key::new("", ALL_NODES)));
    }
}

fn renewed(lease: &Cached) -> bool {
    let lease: Option<Lease> = decode(&LEASES, lease);
    lease.and_then(|lease| lease.spec?.renew_time).is_some()
}

fn pods_on(context: &Context<'_>, node: &str) -> Vec<Pod> {
    context.caches.pods_on(node).iter().filter_map(|entry| decode(&PODS, entry)).map(essence).collect()
}

/// Without containers and volumes, which are most of a pod. A template with `nodeName` puts any number on one node.
fn essence(mut pod: Pod) -> Pod {
    pod.spec = pod.spec.map(|PodSpec { node_name, tolerations, termination_grace_period_seconds, .. }| PodSpec {
        node_name,
        tolerations,
        termination_grace_period_seconds,
        ..PodSpec::default()
    });
    pod
}

fn of_lease(occurrence: &Occurrence<'_>, wake: &mut dyn FnMut(Item)) {
    // A renewal needs no look: the appointment made at the last one finds the lease renewed and makes the next.
    let first_or_last = occurrence.before.is_none() || occurrence.after.is_none();
    if &*occurrence.key.namespace == LEASE_NAMESPACE && first_or_last {
        wake(Item::new(NODES, Key::new("", occurrence.key.name.clone())));
    }
}

/// A pod that comes to a node that is not well, becomes ready there or leaves may have to be moved.
fn of_pod(occurrence: &Occurrence<'_>, wake: &mut dyn FnMut(Item)) {
    let sight = |entry: &Cached| match &entry.projection {
        Digest::Pod(digest) => Some((digest.node.clone(), digest.ready_since.is_some(), digest.deletion)),
        Digest::None | Digest::Selector(_) | Digest::Budget(_) => None,
    };
    let Some(after) = occurrence.after.and_then(sight) else { return };
    if occurrence.caches.is_unwell(&after.0) && occurrence.before.and_then(sight).as_ref() != Some(&after) {
        wake(Item::new(NODES, Key::new("", &*after.0)));
    }
}

#[cfg(test)]
mod tests;

//! The node lifecycle controller: detects lost nodes, taints them and evicts their pods.
//!
//! What may be done to a silent node depends on how much is known (docs/explanation/unreachable-nodes.md). A suspected one only gets
//! no new pods. A verdict (`liveness.rs`) makes it `Unknown`, and lets its pods be evicted if that helps them (`mobility.rs`). The node
//! cannot confirm that they have ended, so they stay Terminating until there is evidence, such as an expired fence (`fence.rs`).
//!
//! Conditions and NoSchedule taints are decided per node, and NoExecute taints for all nodes together (`disruption.rs`).

use std::time::Duration;

use apimachinery::env::InjectedBug;
use client::simulated;
use client::storage::annotation;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition, Pod, PodSpec, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

use crate::framework::caches::resources::{LEASES, NODES, PODS};
use crate::framework::caches::{Cached, decode, mentions, observers};
use crate::framework::plan::merge_diff::json as to_json;
use crate::framework::plan::{Action, Plan, PlannedRequest, normal};
use crate::framework::{Context, Controller, Item, Occurrence, Verb, Waker, Watch, itself};
use crate::meta;
use crate::node_health::{is_well, readiness};
use kontiki_api::{
    heartbeat,
    node_loss::{LOST_ANNOTATION, MISSED_ANNOTATION},
};
use liveness::{Judgement, NodeLiveness, last_heard, silent_for};
use mobility::Mobility;

mod disruption;
mod eviction;
mod fence;
mod liveness;
mod mobility;
mod taints;

/// The name in the item that stands for all nodes together; no node has it.
const ALL_NODES: &str = "";
const STOPPED: &str = "NodeStatusUnknown";
/// What a silent agent cannot vouch for.
const VOUCHED: [&str; 4] = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "node_lifecycle",
    component: "node-controller",
    workers: 4,
    watches: &[
        Watch::of(NODES, itself),
        Watch::of(NODES, all_nodes),
        Watch::of(LEASES, of_lease),
        Watch::of(PODS, of_pod),
    ],
    reconcile: |context, item| match &*item.key.name {
        ALL_NODES if !context.caches.has_disrupted_node() => None,
        ALL_NODES => Some(with_all_nodes(context)),
        _ => gather(context, item),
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
    /// For how long this master has seen a NoExecute taint on the node.
    pub taint_age: &'a dyn Fn(&Taint) -> Duration,
    /// For pods that do not say.
    pub eviction_after: Duration,
    /// Whether a pod that another one of its name follows is given up with its node at once; only an injected bug does that.
    pub gives_up_named: bool,
    /// Whether the last write of the node's status has failed.
    pub is_status_refused: bool,
    /// The time of day.
    pub now: Timestamp,
}

/// A lost node first gets its conditions. Its taints follow when the cache shows them.
///
/// `why_silent` is the reason for those conditions.
fn decide(view: &View<'_>, judgement: &Judgement, why_silent: &str, mobility: &dyn Fn(&Pod) -> Mobility) -> Plan {
    let mut plan = judgement.recheck.map_or_default(Plan::wait);
    let mut liveness = &judgement.liveness;
    if let NodeLiveness::Lost(_) = liveness
        && let Some(conditions) = unknown_conditions(view, why_silent)
    {
        plan.request(lose(view, &conditions));
        // Operators react to the Node's change, and should find its pods unready by then.
        plan.branch(eviction::plan(view, liveness, mobility));
        if !view.is_status_refused {
            return plan;
        }

        // What needs no verdict does not wait until the Node can show one.
        liveness = &NodeLiveness::Suspected;
    }

    if let Some(changes) = node_changes(view, liveness) {
        plan.independent(Action::update(view.node, changes));
    }
    plan.independent(eviction::plan(view, liveness, mobility));
    plan
}

/// The patch that gives the node its taints, and publishes a confirmed verdict to the agents. `None` if nothing changes.
fn node_changes(view: &View<'_>, liveness: &NodeLiveness) -> Option<serde_json::Value> {
    let was_lost = annotation(&view.node.metadata, LOST_ANNOTATION).is_some();
    let is_lost = match liveness {
        NodeLiveness::Lost(verdict) => verdict.is_confirmed(),
        // A previous leader's verdict stands until the agent corrects its status.
        NodeLiveness::Renewing | NodeLiveness::Suspected => was_lost && readiness(view.node) == "Unknown",
    };

    let mut changes = serde_json::Map::new();
    if is_lost != was_lost {
        changes.insert("metadata".to_owned(), json!({"annotations": {LOST_ANNOTATION: is_lost.then_some("true")}}));
    }
    if let Some(taints) = taints::wanted(view.node, liveness, view.now) {
        changes.insert("spec".to_owned(), json!({"taints": taints}));
    }
    (!changes.is_empty()).then(|| changes.into())
}

/// Everything the agent vouched for becomes unknown. `None`: it is already.
fn unknown_conditions(view: &View<'_>, reason: &str) -> Option<Vec<NodeCondition>> {
    let message = match reason {
        disruption::NOT_BACK => "Kubelet has not posted node status since the control plane started.",
        _ => "Kubelet stopped posting node status.",
    };
    let before = view.node.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    let mut conditions = before.clone();
    for kind in VOUCHED {
        match conditions.iter_mut().find(|condition| condition.type_ == kind) {
            Some(condition) if condition.status == "Unknown" => {}
            Some(condition) => {
                condition.status = "Unknown".to_owned();
                condition.reason = Some(reason.to_owned());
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

fn lose(view: &View<'_>, conditions: &[NodeCondition]) -> PlannedRequest {
    let name = meta::name(view.node);
    let mut about = meta::reference(view.node);
    // Events of nodes are looked up by name in place of the uid, as the agent writes them.
    about.uid = Some(name.to_owned());
    let event = normal(&about, "NodeNotReady", format!("Node {name} status is now: NodeNotReady"));

    let patch = json!({"status": {"conditions": to_json(&conditions)}});
    PlannedRequest::from(Action::update_status(view.node, patch)).say(event)
}

fn gather(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let caches = context.caches;
    let entry = caches.get(&NODES, &item.key)?;
    let node: Node = decode(&entry)?;
    let judgement = liveness::judge(context, &entry, &node);
    let has_lapsed = !matches!(judgement.liveness, NodeLiveness::Renewing);

    let pods = match judgement.liveness {
        NodeLiveness::Renewing if is_well(&node) => Vec::new(),
        NodeLiveness::Suspected if is_well(&node) => {
            pods_on(context, &item.key.name, |pod| mentions(pod, kontiki_api::fence::ANNOTATION))
        }
        _ => pods_on(context, &item.key.name, |_| true),
    };
    let taint_age = |taint: &Taint| {
        let since = caches.tainted_since(&item.key.name, taint).unwrap_or(context.instant);
        context.elapsed_since(since)
    };
    let view = View {
        node: &node,
        silent_for: silent_for(context, &entry),
        grace: context.caches.options().node_grace,
        pods: &pods,
        taint_age: &taint_age,
        eviction_after: context.caches.options().eviction_after,
        gives_up_named: context.env.has(InjectedBug::GiveUpNamedPods),
        is_status_refused: context.last_failures.of(Verb::UpdateStatus, &NODES).is_some(),
        now: context.now,
    };
    let why_silent = if missed_the_start(context, &entry, &node) { disruption::NOT_BACK } else { STOPPED };
    let mobility = |pod: &Pod| {
        let whole = caches.typed(&meta::key(&pod.metadata));
        whole.map_or(Mobility::Tied, |pod| mobility::of(caches, &pod))
    };
    let mut plan = decide(&view, &judgement, why_silent, &mobility);

    if has_lapsed
        && let Some(entry) = liveness::lease_of(context, &item.key.name)
        && let Some(lease) = decode(&entry)
    {
        let view = fence::View {
            pods: &pods,
            lease: &lease,
            lease_age: context.elapsed_since(caches.renewed(&entry)),
            has_healthy_node: &|| has_healthy_node(context),
            now: context.now,
        };
        plan.independent(fence::plan(&view));
    }
    Some(plan)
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
    Some(disruption::Observed { node: decode(entry)?, silent_for: silent_for(context, entry) })
}

fn view_of<'a>(context: &Context<'_>, nodes: &'a [disruption::Observed]) -> disruption::View<'a> {
    disruption::View {
        nodes,
        watching_for: context.elapsed_since(context.watching_since),
        grace: context.caches.options().node_grace,
        passed_over: context.last_failures.of(Verb::Update, &NODES).map_or(0, |_| context.seed),
        now: context.now,
    }
}

/// Whether a node is older than this master's start, and has not been heard of since about then.
fn missed_the_start(context: &Context<'_>, entry: &Cached, node: &Node) -> bool {
    context.caches.first_quorum().zip(node.metadata.creation_timestamp.as_ref()).is_some_and(|(start, created)| {
        let age = context.now.duration_since(created.0).unsigned_abs();
        let grace = context.caches.options().node_grace;
        age > context.elapsed_since(start) + grace && last_heard(context, entry) < start + grace
    })
}

fn all_nodes(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let is_same = occurrence.before.zip(occurrence.after).is_some_and(|(before, after)| {
        let both = decode::<Node>(before).zip(decode::<Node>(after));
        both.is_some_and(|(before, after)| disruption::summary(&before) == disruption::summary(&after))
    });
    if !is_same {
        wake.named(NODES, ALL_NODES);
    }
}

fn pods_on(context: &Context<'_>, node: &str, is_wanted: fn(&Cached) -> bool) -> Vec<Pod> {
    let entries = context.caches.pods_on(node).into_iter().filter(is_wanted);
    entries.filter_map(|entry| decode(&entry)).map(essence).collect()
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

fn of_lease(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if &*occurrence.key.namespace != heartbeat::NAMESPACE {
        return;
    }

    // A renewal needs no look: the appointment made at the last one finds the lease renewed and makes the next.
    if occurrence.before.is_none() || occurrence.after.is_none() {
        wake.named(NODES, occurrence.key.name.clone());
    }

    let missed = |lease: Option<&Cached>| lease.map_or_default(|it| observers::named(it, MISSED_ANNOTATION));
    let before = missed(occurrence.before);
    let after = missed(occurrence.after);
    if before != after {
        before.into_iter().chain(after).for_each(|node| wake.named(NODES, node));
    }
}

/// A pod that comes to a node that is not well, becomes ready there or leaves may have to be moved.
fn of_pod(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let sight =
        |entry: &Cached| entry.projection.pod().map(|pod| (pod.node.clone(), pod.ready_since.is_some(), pod.deletion));
    let Some(after) = occurrence.after.and_then(sight) else { return };
    if occurrence.caches.is_unwell(&after.0) && occurrence.before.and_then(sight).as_ref() != Some(&after) {
        wake.named(NODES, &*after.0);
    }
}

#[cfg(test)]
mod tests;

//! Why a pod has no node: its gates, its claims, and each reason in the scheduler's message.

use k8s_openapi::api::core::v1::{PodSpec, Taint};
use serde::Deserialize as _;
use serde_json::Value;

use super::{
    Cause, Finding, World, cluster, condition, pairs, pod, storage,
    world::{NODES, PODS, subject},
};
use crate::any_kind::{Subject, items, name, text};

/// A scheduler responds to a new pod well within this time.
const SCHEDULER_SECONDS: i64 = 30;
/// Of the nodes that are named as causes.
const NODES_MAX: usize = 3;

/// Words in the scheduler's reason, and what they mean. The first match counts.
const REASONS: [(&[&str], Cause, &str, &str); 7] = [
    (
        &["no nodes available"],
        Cause::NoNodes,
        "has no node, because the cluster has none",
        "join a node: see `kontiki install --help`",
    ),
    (
        &["Insufficient", "Too many pods"],
        Cause::Insufficient,
        "fits on no node",
        "lower its requests, stop other pods, or add a node",
    ),
    (
        &["olume", "pvc", "storage", "disk"],
        Cause::VolumePlacement,
        "cannot have its volumes on a node where it may run",
        "request less storage, provide a volume there, or let the pod run where its volume is",
    ),
    (
        &["node affinity", "NodeAffinity", "node name"],
        Cause::NodeSelector,
        "selects nodes that do not exist or cannot take it",
        "label a node with `kubectl label node`, or correct nodeSelector and affinity",
    ),
    (
        &["free ports"],
        Cause::HostPort,
        "needs a host port that is taken",
        "remove hostPort and use a Service, or add a node",
    ),
    (
        &["affinity rules", "topology spread"],
        Cause::PodAffinity,
        "cannot satisfy the rules for placing it among other pods",
        "add a node, run fewer replicas, or make the affinity or spread constraint a preference",
    ),
    (&[""], Cause::Unschedulable, "cannot be scheduled", "change the pod or the nodes so that this no longer holds"),
];

pub(super) fn diagnose(world: &World, pod: &Value) -> Finding {
    match storage::problems_of(world, pod) {
        claims if claims.is_empty() => placement(world, pod),
        claims => Finding::because(&subject(&PODS, pod), "waits for its storage", claims),
    }
}

/// The same without a look at its claims.
pub(super) fn placement(world: &World, pod: &Value) -> Finding {
    let it = subject(&PODS, pod);
    let gates: Vec<&str> = items(&pod["spec"]["schedulingGates"]).iter().map(|gate| text(&gate["name"])).collect();
    if !gates.is_empty() {
        let finding =
            Finding::new(&it, Cause::SchedulingGate, format!("is held by the scheduling gate {}", gates.join(", ")));
        return finding.fix("check the controller that removes the gate, or remove it from spec.schedulingGates");
    }
    let scheduled = condition(pod, "PodScheduled");
    if scheduled["status"] != "False" {
        let scheduler = text(&pod["spec"]["schedulerName"]);
        if scheduler == "default-scheduler" || world.age(&pod["metadata"]["creationTimestamp"]) < SCHEDULER_SECONDS {
            return Finding::new(&it, Cause::InProgress, format!("waits for the scheduler {scheduler}"));
        }
        let finding = Finding::new(&it, Cause::NoScheduler, format!("gets no response from the scheduler {scheduler}"));
        return finding.fix("run that scheduler, or create the pod without schedulerName");
    }
    let message = text(&scheduled["message"]);
    let reasons = message.split_once("are available: ").map_or(message, |(_, reasons)| reasons);
    let reasons = reasons.split(" preemption: ").next().unwrap_or_default().trim_end_matches('.');
    let mut causes: Vec<Finding> = Vec::new();
    for finding in reasons.split(", ").flat_map(|reason| explain(world, pod, reason)) {
        match causes.iter_mut().find(|known| known.object == finding.object && known.cause == finding.cause) {
            Some(known) => {
                let new: Vec<String> = finding.details.into_iter().filter(|it| !known.details.contains(it)).collect();
                known.details.extend(new);
            }
            None => causes.push(finding),
        }
    }
    Finding::because(&it, "cannot be scheduled on any node", causes)
}

fn explain(world: &World, pod: &Value, reason: &str) -> Vec<Finding> {
    let it = subject(&PODS, pod);
    let said = format!("scheduler: {reason}");
    // Its claims have no problem of their own, so the scheduler is about to try again.
    if reason.contains("unbound immediate") || reason.contains("persistentvolumeclaim \"") {
        return vec![Finding::new(&it, Cause::InProgress, "waits for its claims").detail(said)];
    }
    if reason.contains("untolerated taint") || reason.contains("were unschedulable") {
        let found = closed_nodes(world, pod);
        if !found.is_empty() {
            return found;
        }
    }
    let matching = REASONS.iter().find(|(words, ..)| words.iter().any(|word| reason.contains(word)));
    let Some(&(_, cause, message, fix)) = matching else { return Vec::new() };
    let finding = Finding::new(&it, cause, message).detail(said).fix(fix);
    vec![match cause {
        Cause::Insufficient => pod::containers(pod).fold(finding, |finding, (container, _)| {
            match pairs(&container["resources"]["requests"]) {
                requests if requests.is_empty() => finding,
                requests => finding.detail(format!("container {} requests {requests}", text(&container["name"]))),
            }
        }),
        Cause::NodeSelector if pod["spec"]["nodeSelector"].is_object() => {
            finding.detail(format!("nodeSelector: {}", pairs(&pod["spec"]["nodeSelector"])))
        }
        _ => finding,
    }]
}

/// The nodes that the pod selects, and that keep it away by a taint.
fn closed_nodes(world: &World, pod: &Value) -> Vec<Finding> {
    let spec = PodSpec::deserialize(&pod["spec"]).unwrap_or_default();
    let explain = |node: &Value| {
        let labels = serde_json::from_value(node["metadata"]["labels"].clone()).unwrap_or_default();
        if !client::matching::selects_node(&spec, name(node), &labels) {
            return None;
        }
        let it = Subject::new(&NODES, "", name(node));
        let taints = items(&node["spec"]["taints"]).iter().filter_map(|taint| Taint::deserialize(taint).ok());
        let mut taints =
            taints.filter(|taint| taint.effect != "PreferNoSchedule" && !client::matching::is_tolerated(&spec, taint));
        let (taint, state) = (taints.next(), cluster::node(node));
        if taint.is_some() && !state.is_healthy() {
            return Some(state);
        }
        if node["spec"]["unschedulable"] == true {
            return Some(
                Finding::new(&it, Cause::Cordoned, "is cordoned").fix(format!("kubectl uncordon {}", it.name)),
            );
        }
        let Taint { key, value, effect, .. } = taint?;
        let value = value.filter(|value| !value.is_empty()).map(|value| format!("={value}")).unwrap_or_default();
        let finding = Finding::new(&it, Cause::Taint, format!("has the taint {key}{value}:{effect}"));
        Some(
            finding
                .fix(format!("give the pod a toleration, or remove the taint: kubectl taint node {} {key}-", it.name)),
        )
    };
    world.list(&NODES, "").unwrap_or_default().iter().filter_map(explain).take(NODES_MAX).collect()
}

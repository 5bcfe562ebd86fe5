//! The pod conditions that the node owns. Other conditions are preserved.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PodCondition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use node_agent_runtime::runtime::SandboxState;

use super::Statuses;
use crate::pod::plan::{Plan, View, is_initialized};
use crate::pod::{init_containers, is_sidecar, spec_of};

const RESIZE_PENDING: &str = "PodResizePending";
const RESIZE_IN_PROGRESS: &str = "PodResizeInProgress";
const RESTARTING: &str = "AllContainersRestarting";
/// Others set `DisruptionTarget` too; with this reason it is the node's.
const BY_THE_NODE: &str = "TerminationByKubelet";

/// The conditions that every pod has, in the kubelet's order.
pub(super) const ALWAYS: [&str; 5] =
    ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"];

/// Whether the node decides this condition.
pub(super) fn is_own(condition: &PodCondition) -> bool {
    match condition.type_.as_str() {
        RESIZE_PENDING | RESIZE_IN_PROGRESS | RESTARTING => true,
        "DisruptionTarget" => condition.reason.as_deref() == Some(BY_THE_NODE),
        other => ALWAYS.contains(&other),
    }
}

/// A condition's truth, with reason and message when it is false.
#[derive(Clone)]
struct Verdict {
    kind: &'static str,
    holds: bool,
    reason: Option<String>,
    message: Option<String>,
}

impl Verdict {
    fn holds(kind: &'static str) -> Self {
        Self { kind, holds: true, reason: None, message: None }
    }

    fn fails(kind: &'static str, reason: &'static str, message: Option<String>) -> Self {
        Self { kind, holds: false, reason: Some(reason.to_owned()), message }
    }

    fn because(kind: &'static str, reason: &str, message: Option<String>) -> Self {
        Self { kind, holds: true, reason: Some(reason.to_owned()), message }
    }
}

pub(super) fn conditions(
    view: &View,
    plan: &Plan,
    statuses: &Statuses,
    phase: &str,
    now: Timestamp,
) -> Vec<PodCondition> {
    let containers_ready = containers_ready(view, statuses, phase);
    let ready = ready(view, &containers_ready, phase);
    let mut conditions = view.previous.conditions.clone().unwrap_or_default();
    let verdicts = [
        has_sandbox(view, phase),
        initialized(view, statuses, phase),
        ready,
        containers_ready,
        Verdict::holds("PodScheduled"),
    ];
    let passing = passing(view, plan, phase);
    conditions.retain(|condition| {
        let kind = condition.type_.as_str();
        ![RESIZE_PENDING, RESIZE_IN_PROGRESS, RESTARTING].contains(&kind) || passing.iter().any(|it| it.kind == kind)
    });
    for verdict in verdicts.into_iter().chain(passing) {
        apply(&mut conditions, verdict, view.pod.metadata.generation, now);
    }
    conditions
}

/// The conditions that a pod has only while they hold.
fn passing(view: &View, plan: &Plan, phase: &str) -> Vec<Verdict> {
    let mut verdicts = Vec::new();
    if let Some(eviction) = view.memory.eviction.as_ref().filter(|eviction| eviction.is_disruption) {
        verdicts.push(Verdict::because("DisruptionTarget", BY_THE_NODE, Some(eviction.message.clone())));
    }
    if matches!(phase, "Succeeded" | "Failed") {
        return verdicts;
    }
    let resize = &view.memory.resize;
    if let Some(pending) = &resize.pending {
        verdicts.push(Verdict::because(RESIZE_PENDING, &pending.reason, Some(pending.message.clone())));
    }
    match &resize.error {
        Some(error) => verdicts.push(Verdict::because(RESIZE_IN_PROGRESS, "Error", Some(error.clone()))),
        None if resize.is_in_progress() => verdicts.push(Verdict::holds(RESIZE_IN_PROGRESS)),
        None => {}
    }
    if plan.restarts_all {
        verdicts.push(Verdict::because(RESTARTING, "RestartAllContainersStarted", None));
    }
    verdicts
}

fn apply(conditions: &mut Vec<PodCondition>, verdict: Verdict, generation: Option<i64>, now: Timestamp) {
    let status = if verdict.holds { "True" } else { "False" };
    let at = conditions.iter().position(|condition| condition.type_ == verdict.kind);
    let since = at.map(|at| &conditions[at]).filter(|known| known.status == status);
    let since = since.and_then(|known| known.last_transition_time.clone()).unwrap_or(Time(now));
    let condition = PodCondition {
        last_probe_time: None,
        last_transition_time: Some(since),
        message: verdict.message,
        observed_generation: generation,
        reason: verdict.reason,
        status: status.to_owned(),
        type_: verdict.kind.to_owned(),
    };
    match at {
        Some(at) => conditions[at] = condition,
        None => conditions.push(condition),
    }
}

fn has_sandbox(view: &View, phase: &str) -> Verdict {
    // The status of a finished pod is its last, and its sandbox is about to go.
    let holds = !matches!(phase, "Succeeded" | "Failed")
        && view.sandbox.is_some_and(|sandbox| sandbox.state == SandboxState::Ready);
    Verdict { holds, ..Verdict::holds("PodReadyToStartContainers") }
}

fn initialized(view: &View, statuses: &Statuses, phase: &str) -> Verdict {
    if phase == "Succeeded" {
        return Verdict::because("Initialized", "PodCompleted", None);
    }
    // A sidecar that is started again takes nothing back.
    if is_initialized(view) {
        return Verdict::holds("Initialized");
    }
    let incomplete: Vec<&str> = init_containers(view.pod)
        .iter()
        .zip(&statuses.init)
        .filter(|(container, status)| match is_sidecar(container) {
            true => status.started != Some(true),
            false => !status.ready,
        })
        .map(|(container, _)| container.name.as_str())
        .collect();
    if incomplete.is_empty() {
        return Verdict::holds("Initialized");
    }
    let message = format!("containers with incomplete status: [{}]", incomplete.join(" "));
    Verdict::fails("Initialized", "ContainersNotInitialized", Some(message))
}

fn containers_ready(view: &View, statuses: &Statuses, phase: &str) -> Verdict {
    match phase {
        "Succeeded" => return Verdict::fails("ContainersReady", "PodCompleted", None),
        "Failed" => return Verdict::fails("ContainersReady", "PodFailed", None),
        _ => {}
    }
    let init = init_containers(view.pod).iter().zip(&statuses.init);
    let sidecars = init.filter(|(container, _)| is_sidecar(container)).map(|(_, status)| status);
    let unready = sidecars.chain(&statuses.regular).filter(|status| !status.ready);
    let unready: Vec<&str> = unready.map(|status| status.name.as_str()).collect();
    if unready.is_empty() {
        return Verdict::holds("ContainersReady");
    }
    let message = format!("containers with unready status: [{}]", unready.join(" "));
    Verdict::fails("ContainersReady", "ContainersNotReady", Some(message))
}

fn ready(view: &View, containers: &Verdict, phase: &str) -> Verdict {
    if !containers.holds {
        return Verdict { kind: "Ready", ..containers.clone() };
    }
    let gates = spec_of(view.pod).readiness_gates.as_deref().unwrap_or_default();
    let known = view.previous.conditions.as_deref().unwrap_or_default();
    let closed: Vec<String> = gates
        .iter()
        .map(|gate| (&gate.condition_type, known.iter().find(|condition| condition.type_ == gate.condition_type)))
        .filter_map(|(gate, condition)| match condition.map(|condition| condition.status.as_str()) {
            Some("True") => None,
            Some(other) => Some(format!("the status of pod readiness gate \"{gate}\" is not \"True\", but {other}")),
            None => Some(format!("corresponding condition of pod readiness gate \"{gate}\" does not exist.")),
        })
        .collect();
    let is_deleted = phase == "Running" && view.gone;
    if closed.is_empty() && !is_deleted {
        return Verdict::holds("Ready");
    }
    Verdict::fails("Ready", "ReadinessGatesNotReady", Some(closed.join(", ")))
}

//! Why a pod has no node: its gates, its claims, and each reason in the scheduler's message.

use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use scheduler::rejection::{self, Clause, Rejection};

use super::{
    Cause, Finding, World, cluster, devices,
    fields::{Conditions as _, OrEmpty as _, pairs},
    object::subject,
    pod, storage,
    world::WARNINGS,
};

/// A scheduler responds to a new pod well within this time.
const SCHEDULER_SECONDS: i64 = 30;
/// Of the nodes that are named as causes.
const NODES_MAX: usize = 3;

/// A cause, its message and its fix.
type Meaning = (Cause, &'static str, &'static str);

const NO_NODES: Meaning =
    (Cause::NoNodes, "has no node, because the cluster has none", "join a node: see `kontiki install --help`");
const INSUFFICIENT: Meaning =
    (Cause::Insufficient, "fits on no node", "lower its requests, stop other pods, or add a node");
const CLAIM_TAKEN: Meaning = (
    Cause::VolumePlacement,
    "needs a ReadWriteOncePod claim that another pod has",
    "wait for that pod to end; if it is stuck, ask `kontiki why` about it",
);
const VOLUME_PLACEMENT: Meaning = (
    Cause::VolumePlacement,
    "cannot have its volumes on a node where it may run",
    "request less storage, provide a volume there, or let the pod run where its volume is",
);
const DRIVER_MISSING: Meaning = (
    Cause::VolumePlacement,
    "needs a CSI driver that has not registered where it may run",
    "install the driver on a node, or ask `kontiki why` about the driver's pods",
);
const NODE_SELECTOR: Meaning = (
    Cause::NodeSelector,
    "selects nodes that do not exist or cannot take it",
    "label a node with `kubectl label node`, or correct nodeSelector and affinity",
);
const HOST_PORT: Meaning =
    (Cause::HostPort, "needs a host port that is taken", "remove hostPort and use a Service, or add a node");
const POD_AFFINITY: Meaning = (
    Cause::PodAffinity,
    "cannot satisfy the rules for placing it among other pods",
    "add a node, run fewer replicas, or make the affinity or spread constraint a preference",
);
const NO_DEVICES: Meaning = (
    Cause::NoDevices,
    "cannot get the devices that it claims",
    "compare its claims with `kubectl get resourceslices -o yaml`, check that the driver runs, or stop pods that hold such devices",
);
const RESOURCE_CLAIM: Meaning = (
    Cause::ResourceClaim,
    "has a ResourceClaim that cannot be used",
    "create or correct the claim, its template or its DeviceClass",
);
const OTHER: Meaning =
    (Cause::Unschedulable, "cannot be scheduled", "change the pod or the nodes so that this no longer holds");

pub(super) fn diagnose(world: &World, pod: &Pod) -> Finding {
    match storage::problems_of(world, pod) {
        claims if claims.is_empty() => placement(world, pod),
        claims => Finding::because(&subject(pod), "waits for its storage", claims),
    }
}

/// The same without a look at its claims.
pub(super) fn placement(world: &World, pod: &Pod) -> Finding {
    let (it, spec) = (subject(pod), pod.spec.or_empty());
    let gates: Vec<&str> = spec.scheduling_gates.or_empty().iter().map(|gate| gate.name.as_str()).collect();
    if !gates.is_empty() {
        let finding =
            Finding::new(&it, Cause::SchedulingGate, format!("is held by the scheduling gate {}", gates.join(", ")));
        return finding.fix("check the controller that removes the gate, or remove it from spec.schedulingGates");
    }
    let scheduled = pod.condition("PodScheduled");
    if !scheduled.is_false() {
        let scheduler = spec.scheduler_name.or_empty();
        if scheduler == "default-scheduler" || world.age(&pod.metadata.creation_timestamp) < SCHEDULER_SECONDS {
            return Finding::in_progress(&it, format!("waits for the scheduler {scheduler}"));
        }
        let finding = Finding::new(&it, Cause::NoScheduler, format!("gets no response from the scheduler {scheduler}"));
        return finding.fix("run that scheduler, or create the pod without schedulerName");
    }
    let mut causes: Vec<Finding> = Vec::new();
    for finding in rejection::clauses(scheduled.message).into_iter().flat_map(|clause| explain(world, pod, clause)) {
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

fn explain(world: &World, pod: &Pod, clause: Clause<'_>) -> Vec<Finding> {
    let it = subject(pod);
    // Kubernetes' words for this reason lack the noun.
    let said = format!("scheduler: {}", clause.text.replace(" cannot allocate all", " node(s) cannot allocate all"));
    let found = |(cause, message, fix): Meaning| Finding::new(&it, cause, message).detail(&said).fix(fix);
    let Some(rejection) = clause.rejection else { return vec![found(OTHER)] };
    vec![match rejection {
        Rejection::NoNodes => found(NO_NODES),
        Rejection::Cordoned | Rejection::Taint => match closed_nodes(world, pod) {
            nodes if nodes.is_empty() => found(OTHER),
            nodes => return nodes,
        },
        Rejection::Insufficient { resource } => {
            let shortage = with_requests(found(INSUFFICIENT), pod);
            return [shortage].into_iter().chain(devices::unhealthy_nodes(world, resource)).collect();
        }
        Rejection::TooManyPods => with_requests(found(INSUFFICIENT), pod),
        Rejection::NodeName
        | Rejection::NodeAffinity
        | Rejection::AddedNodeAffinity
        | Rejection::NotNamedByAffinity => match &pod.spec.or_empty().node_selector {
            Some(selector) => found(NODE_SELECTOR).detail(format!("nodeSelector: {}", pairs(selector))),
            None => found(NODE_SELECTOR),
        },
        Rejection::HostPort => found(HOST_PORT),
        Rejection::PodAffinity
        | Rejection::PodAntiAffinity
        | Rejection::ExistingAntiAffinity
        | Rejection::TopologySpread
        | Rejection::TopologyLabel => found(POD_AFFINITY),
        Rejection::ClaimInUse => found(CLAIM_TAKEN),
        Rejection::DriverMissing { .. } => found(DRIVER_MISSING),
        Rejection::DiskConflict
        | Rejection::VolumeLimit
        | Rejection::VolumeUnreachable
        | Rejection::NoVolume
        | Rejection::NoCapacity
        | Rejection::VolumeGone
        | Rejection::VolumeZone
        | Rejection::BindingFailed { .. } => found(VOLUME_PLACEMENT),
        // Its claims have no problem of their own, so the scheduler is about to try again.
        Rejection::UnboundClaims
        | Rejection::ClaimMissing { .. }
        | Rejection::EphemeralClaimMissing { .. }
        | Rejection::ClaimLost { .. }
        | Rejection::ClaimDeleting { .. }
        | Rejection::ClaimDeleted { .. } => Finding::in_progress(&it, "waits for its claims").detail(&said),
        Rejection::NoDevices
        | Rejection::DevicePoolUnusable
        | Rejection::DeviceSearchLimit
        | Rejection::ResourceClaimUnavailable
        | Rejection::DeviceBindingFailed { .. } => found(NO_DEVICES),
        Rejection::TooManyDevices
        | Rejection::ResourceClaimFull
        | Rejection::ResourceClaimMissing { .. }
        | Rejection::ResourceClaimDeleting { .. }
        | Rejection::ResourceClaimNotOwned { .. }
        | Rejection::DeviceClassMissing { .. }
        | Rejection::DeviceSelectorFailed { .. } => found(RESOURCE_CLAIM),
        Rejection::ResourceClaimAwaited { .. }
        | Rejection::ResourceClaimsUnread
        | Rejection::ResourceClaimPending { .. }
        | Rejection::DeviceBindingPending { .. } => match (rejection, failed_creation(world, pod)) {
            (Rejection::ResourceClaimAwaited { .. }, Some(why)) => found(RESOURCE_CLAIM).detail(why),
            _ => Finding::in_progress(&it, "waits for its devices").detail(&said),
        },
        Rejection::NodeAffinityConflict
        | Rejection::ClaimNotOwned { .. }
        | Rejection::NoVictims
        | Rejection::PreemptionUseless => found(OTHER),
    }]
}

/// Why a ResourceClaim was not made from its template.
fn failed_creation(world: &World, pod: &Pod) -> Option<String> {
    let mut events = world.events(&pod.metadata, WARNINGS).into_iter();
    events.find(|event| event.reason.as_deref() == Some("FailedResourceClaimCreation"))?.message.clone()
}

fn with_requests(finding: Finding, pod: &Pod) -> Finding {
    pod::containers(pod).fold(finding, |finding, container| {
        let requests = container.resources.or_empty().requests.iter().flatten();
        match pairs(requests.map(|(resource, amount)| (resource, &amount.0))) {
            requests if requests.is_empty() => finding,
            requests => finding.detail(format!("container {} requests {requests}", container.name)),
        }
    })
}

/// The nodes that the pod selects, and that keep it away by a taint.
fn closed_nodes(world: &World, pod: &Pod) -> Vec<Finding> {
    let spec = pod.spec.or_empty();
    let explain = |node: &Node| {
        let it = subject(node);
        if !client::matching::selects_node(spec, &it.name, node.metadata.labels.or_empty()) {
            return None;
        }
        let taints = node.spec.or_empty().taints.or_empty().iter();
        let mut taints =
            taints.filter(|taint| taint.effect != "PreferNoSchedule" && !client::matching::is_tolerated(spec, taint));
        let (taint, state) = (taints.next(), cluster::node(node));
        if taint.is_some() && !state.is_healthy() {
            return Some(state);
        }
        if node.spec.or_empty().unschedulable == Some(true) {
            return Some(
                Finding::new(&it, Cause::Cordoned, "is cordoned").fix(format!("kubectl uncordon {}", it.name)),
            );
        }
        let Taint { key, value, effect, .. } = taint?;
        let value = value.as_ref().filter(|value| !value.is_empty()).map_or_default(|value| format!("={value}"));
        let finding = Finding::new(&it, Cause::Taint, format!("has the taint {key}{value}:{effect}"));
        Some(finding.fix(match key.as_str() {
            // Without the taint, the controller would never initialise the node.
            "node.cloudprovider.kubernetes.io/uninitialized" => {
                "install your cloud's controller manager, or read its log: it removes this taint".to_owned()
            }
            _ => format!("give the pod a toleration, or remove the taint: kubectl taint node {} {key}-", it.name),
        }))
    };
    world.list::<Node>("").unwrap_or_default().into_iter().filter_map(explain).take(NODES_MAX).collect()
}

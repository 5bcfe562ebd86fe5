//! Nodes, namespaces that do not go, and what can be said of any kind: finalizers and conditions.

use apimachinery::view::{View as _, meta::v1::Condition};
use k8s_openapi::{
    api::core::v1::{Namespace, Node},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
    kube_aggregator::pkg::apis::apiregistration::v1::APIService,
};
use node_agent_network::network::monitor::MissedPeers;
use serde_json::Value;

use super::{
    Cause, Finding, World, diagnose,
    fields::{Conditions as _, OrEmpty as _, is_deleted, name},
    finding::count,
    follow,
    object::{GenericStatus, SERVICES, subject},
};
use crate::any_kind::Subject;

/// A controller removes its finalizer well within this time.
const FINALIZER_SECONDS: i64 = 10;
/// A node that joins or returns degrades the pod network of the others for less than this time.
const DEGRADED_SECONDS: i64 = 60;
/// The taint by which an administrator says that a node's pods no longer run.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// Of the objects of one type that are left in a namespace.
const CONTENT_MAX: usize = 3;
/// Conditions that are bad when they are false.
const CONDITIONS: [&str; 9] = [
    "Ready",
    "Available",
    "Accepted",
    "Programmed",
    "ResolvedRefs",
    "Established",
    "Synced",
    "AbleToScale",
    "ScalingActive",
];

pub(super) fn node(node: &Node) -> Finding {
    let (it, ready) = (subject(node), node.condition("Ready"));
    if ready.is_false() {
        let finding = Finding::new(&it, Cause::NodeNotReady, "is not ready").detail(ready.message);
        return finding.fix("run `sudo kontiki doctor` on it");
    }
    if !ready.is_true() {
        let name = &it.name;
        let finding = Finding::new(&it, Cause::NodeNotReady, "does not report to the masters").detail(ready.message);
        return finding.fix(format!(
            "start it and its agent; if it is certainly off: kubectl taint node {name} {OUT_OF_SERVICE}=nodeshutdown:NoExecute; \
             if it is gone for good: kubectl delete node {name}"
        ));
    }
    let has_taint = |key: &str| node.spec.or_empty().taints.or_empty().iter().any(|taint| taint.key == key);
    if has_taint(OUT_OF_SERVICE) {
        let finding = Finding::new(&it, Cause::Taint, "is ready, but still tainted as out of service");
        return finding.fix(format!("kubectl taint node {} {OUT_OF_SERVICE}-", it.name));
    }
    if has_taint("node.kubernetes.io/unreachable") {
        let finding = Finding::new(&it, Cause::NodeSick, "has stopped renewing its Lease, and gets no new pods");
        let finding =
            finding.detail("Its pods stay in their Services for about a minute, unless most nodes miss it sooner.");
        return finding.fix("start its agent, or repair its connection to the masters");
    }

    for (r#type, what) in [("MemoryPressure", "memory"), ("DiskPressure", "disk space"), ("PIDPressure", "process IDs")]
    {
        if node.condition(r#type).is_true() {
            let finding = Finding::new(&it, Cause::NodePressure, format!("is short of {what}"));
            return finding.fix(format!("free {what} on it, or move pods away"));
        }
    }
    let causes = ["PodStartFailing", "NetworkUnavailable"].map(|r#type| node.condition(r#type));
    if let Some(sick) = causes.iter().find(|condition| condition.is_true()) {
        let finding = Finding::new(&it, Cause::NodeSick, "cannot start pods").detail(sick.message);
        return finding.fix("repair that, and the node takes pods again by itself");
    }
    Finding::healthy(
        &it,
        if node.spec.or_empty().unschedulable == Some(true) { "is ready, and cordoned" } else { "is ready" },
    )
}

/// As [`node`], with the result of its probes, which has no effect on scheduling.
pub(super) fn node_with_network(world: &World, own: &Node) -> Finding {
    let (finding, degraded) = (node(own), own.condition("PodNetworkDegraded"));
    if !finding.is_healthy() || !degraded.is_true() {
        return finding;
    }
    let detail = format!("PodNetworkDegraded: {}", degraded.message);
    // A node that is down is the problem, and not each of those that miss it.
    if missed(world, own).is_empty() || world.age(&degraded.since) < DEGRADED_SECONDS {
        return finding.detail(detail);
    }
    let finding = Finding::new(&finding.object, Cause::NodeNetwork, "has a degraded pod network").detail(detail);
    finding.fix("follow that advice; `kontiki doctor` probes all pairs of nodes")
}

/// The Ready nodes that this one's probes miss, or else the node itself.
pub(super) fn missed(world: &World, own: &Node) -> Vec<String> {
    let missed = MissedPeers::of(own.condition("PodNetworkDegraded").message).filter(|_| node(own).is_healthy());
    let Some((missed, all)) = missed.and_then(|it| Some((it, world.list::<Node>("")?))) else {
        return vec![subject(own).name];
    };
    let ready = all.into_iter().filter(|it| it.condition("Ready").is_true()).map(|it| name(&it.metadata));
    ready.filter(|name| missed.contains(name)).map(str::to_owned).collect()
}

/// An object whose deletion has begun.
pub(super) fn deletion(world: &World, it: &Subject, metadata: &ObjectMeta) -> Finding {
    let finalizers: Vec<&str> = metadata.finalizers.or_empty().iter().map(String::as_str).collect();
    let overdue = world.age(&metadata.deletion_timestamp);
    if finalizers.is_empty() {
        return Finding::in_progress(it, "is being deleted");
    }
    // Kubernetes' own finalizers have controllers that run here.
    let is_built_in = |finalizer: &&str| {
        !finalizer.contains('/') || finalizer.split('/').next().is_some_and(|it| it.ends_with("kubernetes.io"))
    };
    let message = format!("is being deleted, and waits for the finalizer {}", finalizers.join(", "));
    if finalizers.iter().all(is_built_in) && overdue < FINALIZER_SECONDS {
        return Finding::in_progress(it, message);
    }
    if finalizers == ["foregroundDeletion"] {
        return Finding::new(it, Cause::Finalizer, message)
            .fix("it goes when all that it owns is gone: ask `kontiki why` about that");
    }
    let patch = format!("kubectl patch {} --type=merge -p '{{\"metadata\":{{\"finalizers\":null}}}}'", it.arguments());
    Finding::new(it, Cause::Finalizer, message)
        .fix(format!("run the controller that removes it; or, to skip its cleanup: {patch}"))
}

pub(super) fn namespace(world: &World, namespace: &Namespace) -> Finding {
    let it = subject(namespace);
    if !is_deleted(&namespace.metadata) {
        return Finding::healthy(&it, "is active");
    }
    let said = |r#type| Some(namespace.condition(r#type)).filter(|it| it.is_true()).map(|it| it.message);
    let mut causes = Vec::new();
    if let Some(message) = said("NamespaceDeletionDiscoveryFailure").or(said("NamespaceDeletionContentFailure")) {
        let services = world.list::<APIService>("").unwrap_or_default().into_iter();
        causes.extend(services.map(|service| api_service(world, service)).filter(|finding| !finding.is_healthy()));
        if causes.is_empty() {
            let finding =
                Finding::new(&it, Cause::NamespaceContent, "cannot list or delete some of its content").detail(message);
            causes.push(finding.fix("repair the API or the webhook that this names"));
        }
    }
    if let Some(message) = said("NamespaceContentRemaining") {
        let types =
            message.split_once(": ").map_or("", |(_, list)| list).split(", ").filter_map(|part| part.split(' ').next());
        let mut is_known = true;
        for r#type in types {
            let found = world.find_type(r#type).and_then(|r#type| Some((r#type, world.objects(r#type, &it.name)?)));
            is_known &= found.is_some();
            let Some((r#type, objects)) = found else { continue };
            let deleted = objects.iter().filter(|object| is_deleted(object.metadata())).take(CONTENT_MAX);
            let mut findings: Vec<Finding> =
                deleted.map(|object| diagnose(world, &object.subject(r#type), object)).collect();
            if let Some(last) = findings.pop_if(|_| objects.len() > CONTENT_MAX) {
                findings
                    .push(last.detail(format!("the namespace has {} of this kind", count(objects.len(), "object"))));
            }
            causes.extend(findings);
        }
        if !is_known {
            let finding = Finding::new(&it, Cause::NamespaceContent, "still has content").detail(message);
            causes.push(
                finding
                    .detail(said("NamespaceFinalizersRemaining").unwrap_or_default())
                    .fix("ask `kontiki why` about these objects"),
            );
        }
    }
    let foreign: Vec<&str> = namespace
        .spec
        .or_empty()
        .finalizers
        .or_empty()
        .iter()
        .map(String::as_str)
        .filter(|it| *it != "kubernetes")
        .collect();
    if !foreign.is_empty() {
        let finding =
            Finding::new(&it, Cause::Finalizer, format!("waits for {} in spec.finalizers", foreign.join(", ")));
        causes.push(finding.fix("run the controller that removes it, or remove it through the subresource finalize"));
    }
    if causes.is_empty() {
        deletion(world, &it, &namespace.metadata)
    } else {
        Finding::because(&it, "is deleted only when it is empty", causes)
    }
}

pub(super) fn api_service(world: &World, api_service: &APIService) -> Finding {
    let (it, available) = (subject(api_service), api_service.condition("Available"));
    let Some(service) = api_service.spec.or_empty().service.as_ref().filter(|_| !available.is_true()) else {
        return Finding::healthy(&it, "is available");
    };
    let service = Subject::new(&SERVICES, service.namespace.or_empty(), service.name.or_empty());
    let cause = follow(world, &service, || (Cause::MissingService, "install that API server again".to_owned()));
    let finding = Finding::new(&it, Cause::ApiUnavailable, "is not available").detail(available.message);
    let finding =
        finding.fix(format!("repair its server; if that is gone for good: kubectl delete apiservice {}", it.name));
    Finding { causes: cause.into_iter().filter(|cause| !cause.is_healthy()).collect(), ..finding }
}

/// An object that does not have the form of its kind.
pub(super) fn undecodable(it: &Subject, error: &str) -> Finding {
    let finding = Finding::new(it, Cause::Undecodable, "cannot be decoded").detail(error);
    finding.fix(format!("correct that value: see `kubectl get {} -o json`", it.arguments()))
}

/// A kind of which only its conditions are understood, its own and those for each parent or listener.
pub(super) fn conditions(it: &Subject, status: &Value) -> Finding {
    let status = GenericStatus::of(status);
    let of_parts = status.parents().iter().chain(status.listeners()).flat_map(|part| part.conditions());
    let is_bad = |condition: &Condition<'_>| match condition.type_() {
        "Failed" | "Degraded" | "Stalled" | "Denied" => condition.status() == "True",
        r#type => CONDITIONS.contains(&r#type) && condition.status() != "True",
    };
    let describe = |condition: Condition<'_>| {
        let message = format!("reports {}={}", condition.type_(), condition.status());
        let said: Vec<&str> =
            [condition.reason(), condition.message()].into_iter().filter(|it| !it.is_empty()).collect();
        Finding::new(it, Cause::Condition, message).detail(said.join(": "))
    };
    let causes: Vec<Finding> = status.conditions().iter().chain(of_parts).filter(is_bad).map(describe).collect();
    match causes.is_empty() {
        true => Finding::healthy(it, "exists, and reports no failing condition"),
        false => Finding::because(it, "reports problems", causes),
    }
}

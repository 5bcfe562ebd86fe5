//! Why a Service leads nowhere.

use k8s_openapi::{
    api::{
        core::v1::{ContainerPort, Pod, Service, ServicePort},
        discovery::v1::{Endpoint, EndpointSlice},
        networking::v1::NetworkPolicy,
    },
    apimachinery::pkg::{apis::meta::v1::ObjectMeta, util::intstr::IntOrString},
};

use super::{
    Cause, Finding, World, diagnose as diagnose_any,
    fields::{Conditions as _, Labels, OrEmpty as _, label, name, namespace, pairs},
    finding::count,
    object::{DAEMON_SETS, DEPLOYMENTS, Object, STATEFUL_SETS, subject},
    pod,
};
use crate::any_kind::Subject;

/// Words in the names of ports that are not for a Service's clients.
const SIDE_PORTS: [&str; 5] = ["metrics", "prom", "health", "admin", "debug"];

pub(super) fn diagnose(world: &World, service: &Service) -> Finding {
    let (it, spec) = (subject(service), service.spec.or_empty());
    if spec.type_.or_empty() == "ExternalName" {
        return Finding::healthy(&it, format!("is an alias of {}", spec.external_name.or_empty()));
    }
    let backends = if spec.selector.or_empty().is_empty() { manual(world, &it) } else { selected(world, &it, service) };
    let addresses = service.status.or_empty().load_balancer.or_empty().ingress.or_empty();
    if spec.type_.or_empty() != "LoadBalancer" || !addresses.is_empty() {
        return backends;
    }
    let condition = service.condition(client::load_balancer::CONDITION);
    // The addresses are those of the nodes that have its pods, so they return with the pods.
    if condition.reason == "NoNodes" && !backends.is_healthy() {
        return backends;
    }
    let said = condition.message;
    let address = match said {
        "" if world.age(&service.metadata.creation_timestamp) < 30 => Finding::in_progress(&it, "waits for its address"),
        "" => Finding::new(&it, Cause::NoAddress, "gets no external address from any load balancer")
            .fix("remove spec.loadBalancerClass, or run a controller for it; the masters must not have --disable load-balancer"),
        _ => {
            let fix = match condition.reason {
                "NoNodes" => "bring a node back that may serve it, or give the masters a --load-balancer-pool",
                "NoPool" => "give the masters a --load-balancer-pool",
                _ => "choose another port or address, or give the masters a larger --load-balancer-pool",
            };
            Finding::new(&it, Cause::NoAddress, "has no external address").detail(said).fix(fix)
        }
    };
    Finding::because(&it, "cannot be reached", [address, backends].into_iter().filter(|it| !it.is_healthy()).collect())
}

/// A Service without a selector.
fn manual(world: &World, it: &Subject) -> Finding {
    if it.namespace == "kube-system" && it.name == "kube-dns" {
        return Finding::healthy(it, "is served by the agent of each node");
    }
    let Some(slices) = world.list::<EndpointSlice>(&it.namespace) else {
        return Finding::new(it, Cause::Unknown, "has endpoints that you may not read");
    };
    let is_own = |slice: &&EndpointSlice| label(&slice.metadata, "kubernetes.io/service-name") == Some(&it.name);
    let is_ready = |endpoint: &&Endpoint| endpoint.conditions.as_ref().and_then(|it| it.ready) != Some(false);
    match slices.into_iter().filter(is_own).flat_map(|slice| slice.endpoints.or_empty()).filter(is_ready).count() {
        0 => Finding::new(it, Cause::NoEndpoints, "has no selector, and no ready endpoint").fix(format!(
            "set spec.selector, or create an EndpointSlice with the label kubernetes.io/service-name={}",
            it.name
        )),
        ready => Finding::healthy(it, format!("leads to {}", count(ready, "endpoint"))),
    }
}

fn matches(selector: &Labels, metadata: &ObjectMeta) -> bool {
    selector.iter().all(|(key, value)| label(metadata, key) == Some(value))
}

fn selected(world: &World, it: &Subject, service: &Service) -> Finding {
    let Some(all) = world.list::<Pod>(&it.namespace) else {
        return Finding::new(it, Cause::Unknown, "has pods that you may not read");
    };
    let spec = service.spec.or_empty();
    let selector = spec.selector.or_empty();
    let pods: Vec<&Pod> =
        all.iter().copied().filter(|pod| matches(selector, &pod.metadata) && !pod::is_finished(pod)).collect();
    if pods.is_empty() {
        return no_pods(world, it, service, &all);
    }
    let publishes_all = spec.publish_not_ready_addresses == Some(true);
    let serves = |pod: &&Pod| pod::is_fine(world, pod) || (publishes_all && pod.status.or_empty().pod_ip.is_some());
    let ready: Vec<&Pod> = pods.iter().copied().filter(serves).collect();
    if ready.is_empty() {
        return Finding::because(it, "has no ready pod", pod::problems(world, pods));
    }
    let ports = spec.ports.or_empty();
    let declared: Vec<&ContainerPort> =
        ready.iter().flat_map(|pod| pod::containers(pod)).flat_map(|it| it.ports.or_empty()).collect();
    let mut causes: Vec<Finding> = ports.iter().filter_map(|port| target_port(it, port, ports, &declared)).collect();
    causes.extend(isolation(world, &ready));
    if !causes.is_empty() {
        return Finding::because(it, "does not reach its pods", causes);
    }
    let finding = Finding::healthy(it, format!("leads to {}", count(ready.len(), "ready pod")));
    let targets: Vec<String> = ports.iter().map(target).collect();
    match declared.is_empty() && !targets.is_empty() {
        true => {
            finding.detail(format!("they declare no ports: check that they listen on port {}", targets.join(" and ")))
        }
        false => finding,
    }
}

/// The target of a port as JSON has it: a number, or a name in quotes.
fn target(port: &ServicePort) -> String {
    match &port.target_port {
        Some(IntOrString::String(name)) => format!("{name:?}"),
        Some(IntOrString::Int(number)) => number.to_string(),
        None => port.port.to_string(),
    }
}

fn is_target(own: &ContainerPort, port: &ServicePort) -> bool {
    match &port.target_port {
        Some(IntOrString::String(name)) => own.name.as_ref() == Some(name),
        Some(IntOrString::Int(number)) => own.container_port == *number,
        None => own.container_port == port.port,
    }
}

/// A number need not be declared. It counts as wrong only if the pods declare a port that was probably meant.
fn target_port(
    it: &Subject,
    port: &ServicePort,
    ports: &[ServicePort],
    declared: &[&ContainerPort],
) -> Option<Finding> {
    let is_named = matches!(port.target_port, Some(IntOrString::String(_)));
    let is_spare = |own: &&ContainerPort| {
        !SIDE_PORTS.iter().any(|word| own.name.or_empty().contains(word))
            && !ports.iter().any(|port| is_target(own, port))
    };
    if declared.iter().any(|own| is_target(own, port)) || !(is_named || declared.iter().any(is_spare)) {
        return None;
    }
    let describe = |port: &&ContainerPort| match &port.name {
        Some(name) => format!("{} ({name})", port.container_port),
        None => port.container_port.to_string(),
    };
    let known: std::collections::BTreeSet<String> = declared.iter().map(describe).collect();
    let known = if known.is_empty() { "no ports".to_owned() } else { Vec::from_iter(known).join(", ") };
    let message = format!("sends port {} to the port {}, which its pods do not declare", port.port, target(port));
    let finding = Finding::new(it, Cause::TargetPort, message).detail(format!("they declare {known}"));
    Some(finding.fix("set targetPort to the port that they listen on, and declare that in the pods"))
}

/// Every pod is isolated by a policy, and none allows it any traffic.
fn isolation(world: &World, pods: &[&Pod]) -> Option<Finding> {
    let policies = world.list::<NetworkPolicy>(namespace(&pods.first()?.metadata))?;
    let mut closing = None;
    for pod in pods {
        let selects = |policy: &&NetworkPolicy| {
            let spec = policy.spec.or_empty();
            spec.policy_types.or_empty().iter().any(|it| it == "Ingress")
                && client::matching::label_selector(spec.pod_selector.or_empty())
                    .is_some_and(|selector| selector.matches(|key| label(&pod.metadata, key)))
        };
        let applying: Vec<&NetworkPolicy> = policies.iter().copied().filter(selects).collect();
        let allows_nothing = applying.iter().all(|policy| policy.spec.or_empty().ingress.or_empty().is_empty());
        closing = Some(*applying.first().filter(|_| allows_nothing)?);
    }
    let finding = Finding::new(&subject(closing?), Cause::NetworkPolicy, "denies all incoming traffic to these pods");
    Some(finding.fix("add a NetworkPolicy that allows their clients"))
}

/// If the selector matches the pod template of a workload: that workload, and whether it is scaled to 0.
fn meant<'a>(selector: &Labels, workload: &'a Object) -> Option<(&'a Object, bool)> {
    let (template, is_zero) = match workload {
        Object::Deployment(it) => (&it.spec.template, it.spec.replicas.unwrap_or(0) == 0),
        Object::StatefulSet(it) => (&it.spec.template, it.spec.replicas.unwrap_or(0) == 0),
        Object::DaemonSet(it) => (&it.spec.template, false),
        _ => return None,
    };
    matches(selector, template.metadata.or_empty()).then_some((workload, is_zero))
}

/// Either the workload that it is meant for has no pods, or the selector is wrong.
fn no_pods(world: &World, it: &Subject, service: &Service, all: &[&Pod]) -> Finding {
    let selector = service.spec.or_empty().selector.or_empty();
    for r#type in [&DEPLOYMENTS, &STATEFUL_SETS, &DAEMON_SETS] {
        let mut workloads = world.objects(r#type, &it.namespace).unwrap_or_default().iter();
        let Some((workload, is_zero)) = workloads.find_map(|workload| meant(selector, workload)) else { continue };
        let owner = workload.subject(r#type);
        let cause = match diagnose_any(world, &owner, workload) {
            fine if fine.is_healthy() && is_zero => Finding { cause: Cause::ScaledToZero, ..fine }
                .fix(format!("kubectl scale {} --replicas=1", owner.arguments())),
            fine if fine.is_healthy() => continue,
            broken => broken,
        };
        return Finding::because(it, "has no pods", vec![cause]);
    }
    // An operator keeps a Service for each role, such as the replicas of a database that has only its primary.
    if let Some(owner) = service.metadata.owner_references.or_empty().iter().find(|it| it.controller == Some(true)) {
        let is_owned = |pod: &Pod| pod.metadata.owner_references.or_empty().iter().any(|it| it.uid == owner.uid);
        if all.iter().any(|pod| is_owned(pod) && pod::is_ready(pod)) {
            let owner = format!("{} {}", owner.kind, owner.name);
            return Finding::new(it, Cause::ScaledToZero, format!("selects none of the pods of its {owner}"))
                .fix(format!("if a pod should have {}, check the spec and the status of {owner}", pairs(selector)));
        }
    }
    let likeness = |pod: &Pod| -> usize {
        let score = |(key, value): (&String, &String)| {
            let label = label(&pod.metadata, key)?;
            Some(1 + label.bytes().zip(value.bytes()).take_while(|(a, b)| a == b).count())
        };
        selector.iter().filter_map(score).sum()
    };
    let closest =
        all.iter().rev().filter(|pod| !pod::is_finished(pod) && likeness(pod) > 0).max_by_key(|pod| likeness(pod));
    let hint = closest.map(|pod| {
        format!("the closest is pod {}, with {}", name(&pod.metadata), pairs(pod.metadata.labels.or_empty()))
    });
    let message = format!("selects {}, which no pod in namespace {} has", pairs(selector), it.namespace);
    Finding::new(it, Cause::Selector, message)
        .detail(hint.unwrap_or_default())
        .fix("correct spec.selector, or the labels of the pods")
}

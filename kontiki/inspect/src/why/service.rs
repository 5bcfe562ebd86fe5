//! Why a Service leads nowhere.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::Deserialize as _;
use serde_json::Value;

use super::{
    Cause, Finding, World, condition, diagnose as diagnose_any,
    finding::count,
    number, pairs, pod,
    world::{DAEMON_SETS, DEPLOYMENTS, PODS, POLICIES, SERVICES, SLICES, STATEFUL_SETS, subject},
};
use crate::any_kind::{Subject, items, name, namespace, text};

/// Words in the names of ports that are not for a Service's clients.
const SIDE_PORTS: [&str; 5] = ["metrics", "prom", "health", "admin", "debug"];

pub(super) fn diagnose(world: &World, service: &Value) -> Finding {
    let (it, spec) = (subject(&SERVICES, service), &service["spec"]);
    if spec["type"] == "ExternalName" {
        return Finding::new(&it, Cause::Healthy, format!("is an alias of {}", text(&spec["externalName"])));
    }
    let has_selector = spec["selector"].as_object().is_some_and(|selector| !selector.is_empty());
    let backends = if has_selector { selected(world, &it, service) } else { manual(world, &it) };
    if spec["type"] != "LoadBalancer" || !items(&service["status"]["loadBalancer"]["ingress"]).is_empty() {
        return backends;
    }
    let said = text(&condition(service, client::load_balancer::CONDITION)["message"]);
    let address = match said {
        "" if world.age(&service["metadata"]["creationTimestamp"]) < 30 => Finding::new(&it, Cause::InProgress, "waits for its address"),
        "" => Finding::new(&it, Cause::NoAddress, "gets no external address from any load balancer")
            .fix("remove spec.loadBalancerClass, or run a controller for it; the masters must not have --disable load-balancer"),
        _ => Finding::new(&it, Cause::NoAddress, "has no external address")
            .detail(said)
            .fix("choose another port or address, or give the masters a larger --load-balancer-pool"),
    };
    Finding::because(&it, "cannot be reached", [address, backends].into_iter().filter(|it| !it.is_healthy()).collect())
}

/// A Service without a selector.
fn manual(world: &World, it: &Subject) -> Finding {
    if it.namespace == "kube-system" && it.name == "kube-dns" {
        return Finding::new(it, Cause::Healthy, "is served by the agent of each node");
    }
    let Some(slices) = world.list(&SLICES, &it.namespace) else {
        return Finding::new(it, Cause::Unknown, "has endpoints that you may not read");
    };
    let own = slices.iter().filter(|slice| slice["metadata"]["labels"]["kubernetes.io/service-name"] == it.name);
    match own
        .flat_map(|slice| items(&slice["endpoints"]))
        .filter(|endpoint| endpoint["conditions"]["ready"] != false)
        .count()
    {
        0 => Finding::new(it, Cause::NoEndpoints, "has no selector, and no ready endpoint").fix(format!(
            "set spec.selector, or create an EndpointSlice with the label kubernetes.io/service-name={}",
            it.name
        )),
        ready => Finding::new(it, Cause::Healthy, format!("leads to {}", count(ready, "endpoint"))),
    }
}

fn matches(selector: &Value, object: &Value) -> bool {
    selector.as_object().into_iter().flatten().all(|(key, value)| object["metadata"]["labels"][key] == *value)
}

fn selected(world: &World, it: &Subject, service: &Value) -> Finding {
    let Some(all) = world.list(&PODS, &it.namespace) else {
        return Finding::new(it, Cause::Unknown, "has pods that you may not read");
    };
    let selector = &service["spec"]["selector"];
    let pods: Vec<&Value> = all.iter().filter(|pod| matches(selector, pod) && !pod::is_finished(pod)).collect();
    if pods.is_empty() {
        return no_pods(world, it, selector, all);
    }
    let publishes_all = service["spec"]["publishNotReadyAddresses"] == true;
    let serves = |pod: &&Value| pod::is_fine(world, pod) || (publishes_all && pod["status"]["podIP"].is_string());
    let ready: Vec<&Value> = pods.iter().copied().filter(serves).collect();
    if ready.is_empty() {
        return Finding::because(it, "has no ready pod", pod::problems(world, pods));
    }
    let ports = items(&service["spec"]["ports"]);
    let declared: Vec<&Value> =
        ready.iter().flat_map(|pod| pod::containers(pod)).flat_map(|(it, _)| items(&it["ports"])).collect();
    let mut causes: Vec<Finding> = ports.iter().filter_map(|port| target_port(it, port, ports, &declared)).collect();
    causes.extend(isolation(world, &ready));
    if !causes.is_empty() {
        return Finding::because(it, "does not reach its pods", causes);
    }
    let finding = Finding::new(it, Cause::Healthy, format!("leads to {}", count(ready.len(), "ready pod")));
    let targets: Vec<String> = ports.iter().map(|port| port["targetPort"].to_string()).collect();
    match declared.is_empty() && !targets.is_empty() {
        true => {
            finding.detail(format!("they declare no ports: check that they listen on port {}", targets.join(" and ")))
        }
        false => finding,
    }
}

/// A number need not be declared. It counts as wrong only if the pods declare a port that was probably meant.
fn target_port(it: &Subject, port: &Value, ports: &[Value], declared: &[&Value]) -> Option<Finding> {
    let target = &port["targetPort"];
    let is_target = |own: &Value, port: &Value| [&own["name"], &own["containerPort"]].contains(&&port["targetPort"]);
    let is_spare = |own: &&Value| {
        !SIDE_PORTS.iter().any(|word| text(&own["name"]).contains(word))
            && !ports.iter().any(|port| is_target(own, port))
    };
    if declared.iter().any(|own| is_target(own, port)) || !(target.is_string() || declared.iter().any(is_spare)) {
        return None;
    }
    let describe = |port: &&Value| match port["name"].as_str() {
        Some(name) => format!("{} ({name})", port["containerPort"]),
        None => port["containerPort"].to_string(),
    };
    let known: std::collections::BTreeSet<String> = declared.iter().map(describe).collect();
    let known = if known.is_empty() { "no ports".to_owned() } else { Vec::from_iter(known).join(", ") };
    let message = format!("sends port {} to the port {target}, which its pods do not declare", port["port"]);
    let finding = Finding::new(it, Cause::TargetPort, message).detail(format!("they declare {known}"));
    Some(finding.fix("set targetPort to the port that they listen on, and declare that in the pods"))
}

/// Every pod is isolated by a policy, and none allows it any traffic.
fn isolation(world: &World, pods: &[&Value]) -> Option<Finding> {
    let policies = world.list(&POLICIES, namespace(pods.first()?))?;
    let mut closing = None;
    for pod in pods {
        let selects = |policy: &&Value| {
            let selector = LabelSelector::deserialize(&policy["spec"]["podSelector"]).unwrap_or_default();
            let label = |key: &str| pod["metadata"]["labels"][key].as_str();
            items(&policy["spec"]["policyTypes"]).contains(&"Ingress".into())
                && client::matching::label_selector(&selector).is_some_and(|selector| selector.matches(label))
        };
        let applying: Vec<&Value> = policies.iter().filter(selects).collect();
        closing = Some(
            *applying.first().filter(|_| applying.iter().all(|policy| items(&policy["spec"]["ingress"]).is_empty()))?,
        );
    }
    let finding =
        Finding::new(&subject(&POLICIES, closing?), Cause::NetworkPolicy, "denies all incoming traffic to these pods");
    Some(finding.fix("add a NetworkPolicy that allows their clients"))
}

/// Either the workload that it is meant for has no pods, or the selector is wrong.
fn no_pods(world: &World, it: &Subject, selector: &Value, all: &[Value]) -> Finding {
    for r#type in [&DEPLOYMENTS, &STATEFUL_SETS, &DAEMON_SETS] {
        let workloads = world.list(r#type, &it.namespace).unwrap_or_default();
        let Some(workload) = workloads.iter().find(|workload| matches(selector, &workload["spec"]["template"])) else {
            continue;
        };
        let owner = subject(r#type, workload);
        let cause = match diagnose_any(world, &owner, workload) {
            fine if fine.is_healthy() && number(&workload["spec"]["replicas"]) == 0 && *r#type != DAEMON_SETS => {
                Finding { cause: Cause::ScaledToZero, ..fine }
                    .fix(format!("kubectl scale {} --replicas=1", owner.arguments()))
            }
            fine if fine.is_healthy() => continue,
            broken => broken,
        };
        return Finding::because(it, "has no pods", vec![cause]);
    }
    let likeness = |pod: &Value| -> usize {
        let score = |(key, value): (&String, &Value)| {
            let label = pod["metadata"]["labels"][key].as_str()?;
            Some(1 + label.bytes().zip(text(value).bytes()).take_while(|(a, b)| a == b).count())
        };
        selector.as_object().into_iter().flatten().filter_map(score).sum()
    };
    let closest =
        all.iter().rev().filter(|pod| !pod::is_finished(pod) && likeness(pod) > 0).max_by_key(|pod| likeness(pod));
    let hint =
        closest.map(|pod| format!("the closest is pod {}, with {}", name(pod), pairs(&pod["metadata"]["labels"])));
    let message = format!("selects {}, which no pod in namespace {} has", pairs(selector), it.namespace);
    Finding::new(it, Cause::Selector, message)
        .detail(hint.unwrap_or_default())
        .fix("correct spec.selector, or the labels of the pods")
}

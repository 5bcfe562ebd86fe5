//! Service validation.

use std::collections::HashSet;

use super::addresses::check_addresses;
use super::{EXTERNAL, is_reached_from_outside, needs_health_check};
use crate::core::v1::pod_spec::check_choice;
use crate::meta::shown;
use crate::names;
use crate::object::Object;
use crate::validation::{Errors, Path, Value};
use crate::value::Node;

const TYPES: [&str; 4] = ["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];

pub(super) fn service(service: &Object, errors: &mut Errors) {
    let path = Path::Root.field("spec");
    let kind = service.str_at("spec.type");
    let ports = service.body.items_at("spec.ports");
    if ports.is_empty() && kind != EXTERNAL && service.str_at("spec.clusterIP") != "None" {
        errors.required(&path.field("ports"), "");
    }
    match kind {
        EXTERNAL => check_external_name(service, &path, errors),
        "NodePort" | "LoadBalancer" if service.str_at("spec.clusterIP") == "None" => {
            let detail = format!("may not be set to 'None' for {kind} services");
            errors.invalid(&path.field("clusterIPs").index(0), "None", detail);
        }
        _ => check_addresses(service, errors),
    }
    check_ports(ports, &path.field("ports"), errors);
    crate::meta::check_labels(service.at("spec.selector").and_then(Node::as_map), &path.field("selector"), errors);
    check_affinity(service, &path, errors);
    for (index, address) in service.body.items_at("spec.externalIPs").iter().filter_map(Node::as_str).enumerate() {
        errors.invalid_each(&path.field("externalIPs").index(index), address, names::endpoint_ip(address));
    }
    check_choice(kind, &TYPES, &path.field("type"), errors);
    if kind == "ClusterIP" {
        for (index, _) in ports.iter().enumerate().filter(|(_, port)| node_port(port).is_some()) {
            let path = path.field("ports");
            errors.forbidden(&path.index(index).field("nodePort"), "may not be used when `type` is 'ClusterIP'");
        }
    }
    check_repeated(ports, &path.field("ports"), errors);
    check_load_balancer(service, kind, &path, errors);
    check_external(service, &path, errors);
    check_policies(service, kind, &path, errors);
}

/// A Service that is a mere name has no addresses.
fn check_external_name(service: &Object, path: &Path<'_>, errors: &mut Errors) {
    for field in ["clusterIPs", "ipFamilies", "ipFamilyPolicy"] {
        let one = field == "clusterIPs" && !service.str_at("spec.clusterIP").is_empty();
        if one || service.at(&format!("spec.{field}")).is_some() {
            errors.forbidden(&path.field(field), "may not be set for ExternalName services");
        }
    }
    let name = service.str_at("spec.externalName").trim_end_matches('.');
    if name.is_empty() {
        errors.required(&path.field("externalName"), "");
    } else {
        errors.invalid_each(&path.field("externalName"), name, names::dns1123_subdomain(name));
    }
}

fn check_affinity(service: &Object, path: &Path<'_>, errors: &mut Errors) {
    check_choice(service.str_at("spec.sessionAffinity"), &["ClientIP", "None"], &path.field("sessionAffinity"), errors);
    if let Some(seconds) = service.body.i64_at("spec.sessionAffinityConfig.clientIP.timeoutSeconds")
        && !(1..=86400).contains(&seconds)
    {
        let path = path.field("sessionAffinityConfig");
        let path = path.field("clientIP");
        errors.invalid(&path.field("timeoutSeconds"), seconds, "must be greater than 0 and less than 86400");
    }
}

/// Checks how traffic from beyond the cluster comes in, which makes sense only where there is any.
fn check_external(service: &Object, path: &Path<'_>, errors: &mut Errors) {
    let policy = service.str_at("spec.externalTrafficPolicy");
    let policy_path = path.field("externalTrafficPolicy");
    if service.at("spec").and_then(Node::as_struct).is_some_and(is_reached_from_outside) {
        check_choice(policy, &["Cluster", "Local"], &policy_path, errors);
    } else if !policy.is_empty() {
        errors.invalid(&policy_path, policy, "may only be set for externally-accessible services");
    }
    let port = service.body.i64_at("spec.healthCheckNodePort").unwrap_or(0);
    let port_path = path.field("healthCheckNodePort");
    match (needs_health_check(service), port) {
        (true, 0) => errors.required(&port_path, ""),
        (true, port) => {
            for problem in names::port_number(port) {
                errors.invalid(&port_path, port, problem);
            }
        }
        (false, 0) => {}
        (false, port) => {
            let detail = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
            errors.invalid(&port_path, port, detail);
        }
    }
}

/// Checks what only a load balancer reads.
fn check_load_balancer(service: &Object, kind: &str, path: &Path<'_>, errors: &mut Errors) {
    const ONLY: &str = "may only be used when `type` is 'LoadBalancer'";
    let balanced = kind == "LoadBalancer";
    let ranges = service.body.items_at("spec.loadBalancerSourceRanges");
    // Kubernetes spells the path like this.
    let ranges_path = path.field("LoadBalancerSourceRanges");
    if !balanced && !ranges.is_empty() {
        errors.forbidden(&ranges_path, ONLY);
    }
    for (index, range) in ranges.iter().filter_map(Node::as_str).map(str::trim).enumerate() {
        errors.invalid_each(&ranges_path.index(index), range, names::cidr(range));
    }
    for field in ["allocateLoadBalancerNodePorts", "loadBalancerClass"] {
        if !balanced && service.at(&format!("spec.{field}")).is_some() {
            errors.forbidden(&path.field(field), ONLY);
        }
    }
    if let Some(class) = service.at("spec.loadBalancerClass").and_then(Node::as_str).filter(|_| balanced) {
        errors.invalid_each(&path.field("loadBalancerClass"), class, names::qualified_name(class));
    }
}

fn check_policies(service: &Object, kind: &str, path: &Path<'_>, errors: &mut Errors) {
    let inside = service.at("spec.internalTrafficPolicy").and_then(Node::as_str);
    if inside.is_none() && kind != EXTERNAL {
        errors.required(&path.field("internalTrafficPolicy"), "");
    }
    if let Some(inside) = inside.filter(|inside| !matches!(*inside, "Cluster" | "Local")) {
        errors.not_supported(&path.field("internalTrafficPolicy"), inside, &["Cluster", "Local"]);
    }
    if let Some(distribution) = service.at("spec.trafficDistribution").and_then(Node::as_str) {
        let known = ["PreferClose", "PreferSameZone", "PreferSameNode"];
        if !known.contains(&distribution) {
            errors.not_supported(&path.field("trafficDistribution"), distribution, &known);
        }
    }
}

fn check_ports(ports: &[Node], path: &Path<'_>, errors: &mut Errors) {
    let mut port_names = HashSet::new();
    for (index, port) in ports.iter().enumerate() {
        let path = path.index(index);
        let name = port.str_at("name");
        if name.is_empty() {
            if ports.len() > 1 {
                errors.required(&path.field("name"), "");
            }
        } else if port_names.contains(&name) {
            errors.duplicate(&path.field("name"), name);
        } else {
            errors.invalid_each(&path.field("name"), name, names::dns1123_label(name));
            port_names.insert(name);
        }
        let number = port.i64_at("port").unwrap_or(0);
        for problem in names::port_number(number) {
            errors.invalid(&path.field("port"), number, problem);
        }
        check_choice(port.str_at("protocol"), &["SCTP", "TCP", "UDP"], &path.field("protocol"), errors);
        match port.get("targetPort") {
            Some(Node::Str(name)) => errors.invalid_each(&path.field("targetPort"), name, names::port_name(name)),
            target => {
                let target = target.and_then(Node::as_i64).unwrap_or(0);
                for problem in names::port_number(target) {
                    errors.invalid(&path.field("targetPort"), target, problem);
                }
            }
        }
        if let Some(protocol) = port.get("appProtocol").and_then(Node::as_str) {
            errors.invalid_each(&path.field("appProtocol"), protocol, names::qualified_name(protocol));
        }
    }
}

fn node_port(port: &Node) -> Option<i64> {
    port.i64_at("nodePort").filter(|number| *number != 0)
}

/// Checks that traffic can be told apart by port and protocol, on the nodes and at the Service's own address.
fn check_repeated(ports: &[Node], path: &Path<'_>, errors: &mut Errors) {
    let repeated = |number: fn(&Node) -> Option<i64>| {
        let mut known = HashSet::new();
        let all = ports.iter().enumerate();
        let all = all.filter_map(move |(index, port)| Some((index, (number(port)?, port.str_at("protocol")))));
        all.filter(move |(_, one)| !known.insert(*one))
    };
    for (index, (number, _)) in repeated(node_port) {
        errors.duplicate(&path.index(index).field("nodePort"), number);
    }
    for (index, (number, protocol)) in repeated(|port| port.i64_at("port")) {
        // Kubernetes shows a port with nothing but these.
        let shown = format!(
            "{{\"Name\":\"\",\"Protocol\":\"{protocol}\",\"AppProtocol\":null,\"Port\":{number},\"TargetPort\":0,\"NodePort\":0}}"
        );
        errors.duplicate(&path.index(index), Value::Text(shown));
    }
}

/// An address that was given out stays until the type has no use for it, and so does what a load balancer was told.
pub(super) fn update(new: &Object, old: &Object, errors: &mut Errors) {
    let path = Path::Root.field("spec");
    if needs_health_check(new) && needs_health_check(old) {
        let port = |service: &Object| service.body.i64_at("spec.healthCheckNodePort");
        // One that was made before such ports were given out gets its first.
        if port(old).is_some() && port(new) != port(old) {
            errors.forbidden(&path.field("healthCheckNodePort"), "field is immutable");
        }
    }
    let class = |service: &Object| service.at("spec.loadBalancerClass").cloned();
    if [new, old].iter().all(|service| service.str_at("spec.type") == "LoadBalancer") && class(new) != class(old) {
        errors.invalid(&path.field("loadBalancerClass"), shown(class(new).as_ref()), "may not change once set");
    }
    let list = path.field("clusterIPs");
    if new.str_at("spec.type") == "ExternalName" || old.str_at("spec.type") == "ExternalName" {
        return;
    }
    let before = old.body.items_at("spec.clusterIPs");
    if let (Some(was), now) = (before.first().and_then(Node::as_str), new.str_at("spec.clusterIPs.0"))
        && was != now
    {
        let shown = crate::meta::shown(new.at("spec.clusterIPs"));
        errors.invalid(&list.index(0), shown, "may not change once set");
    }
    if before.get(1).zip(new.at("spec.clusterIPs.1")).is_some_and(|(was, now)| was != now) {
        errors.invalid(&list.index(1), shown(new.at("spec.clusterIPs")), "may not change once set");
    }
}

/// What a load balancer reports. The nodes program their rules from it.
pub(super) fn status(new: &Object, _: &Object, errors: &mut Errors) {
    let path = Path::Root.field("status");
    let path = path.field("loadBalancer");
    let path = path.field("ingress");
    for (index, point) in new.body.items_at("status.loadBalancer.ingress").iter().enumerate() {
        let path = path.index(index);
        let (ip, mode, host) = (point.str_at("ip"), point.str_at("ipMode"), point.str_at("hostname"));
        if !ip.is_empty() {
            errors.invalid_each(&path.field("ip"), ip, names::ip(ip));
        }
        match (ip, mode) {
            (_, "") => {}
            ("", _) => errors.forbidden(&path.field("ipMode"), "may not be specified when `ip` is not set"),
            _ => check_choice(mode, &["Proxy", "VIP"], &path.field("ipMode"), errors),
        }
        if !host.is_empty() {
            errors.invalid_each(&path.field("hostname"), host, names::dns1123_subdomain(host));
            if host.parse::<std::net::IpAddr>().is_ok() {
                errors.invalid(&path.field("hostname"), host, "must be a DNS name, not an IP address");
            }
        }
    }
}

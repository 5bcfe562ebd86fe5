//! Service validation.

use std::collections::HashSet;

use apimachinery::{
    facts::service::{SOURCE_RANGES_ANNOTATION, source_ranges},
    names,
    object::Object,
    validation::{Errors, Path, Value},
    view::{
        List, View as _,
        core::v1::{Service, ServicePort, ServiceSpec},
    },
};

use super::addresses::check_addresses;
use super::{EXTERNAL, is_reached_from_outside, needs_health_check};
use crate::groups::core::v1::pod_spec::{check_choice, check_port_or_name};
use crate::meta::{check_ratcheted, shown};

const TOPOLOGY_MODE: &str = "service.kubernetes.io/topology-mode";
/// The older name of [`TOPOLOGY_MODE`].
const TOPOLOGY_HINTS: &str = "service.kubernetes.io/topology-aware-hints";
const TYPES: [&str; 4] = ["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];

pub(super) fn service(service: &Object, errors: &mut Errors) {
    let spec = Service::of(service).spec();
    let path = Path::SPEC;
    let kind = spec.type_();
    let ports = spec.ports();
    if ports.is_empty() && kind != EXTERNAL && spec.cluster_ip() != "None" {
        errors.required(&path.field("ports"), "");
    }
    match kind {
        EXTERNAL => check_external_name(spec, &path, errors),
        "NodePort" | "LoadBalancer" if spec.cluster_ip() == "None" => {
            let detail = format!("may not be set to 'None' for {kind} services");
            errors.invalid(&path.field("clusterIPs").index(0), "None", detail);
        }
        _ => check_addresses(service, errors),
    }
    check_ports(ports, &path.field("ports"), errors);
    crate::meta::check_labels(spec.selector().as_map(), &path.field("selector"), errors);
    check_affinity(spec, &path, errors);
    errors.check_each(&path.field("externalIPs"), spec.external_ips().iter(), external_ip);
    check_choice(kind, &TYPES, &path.field("type"), errors);
    if kind == "ClusterIP" {
        for (index, _) in ports.iter().enumerate().filter(|(_, port)| port.node_port() != 0) {
            let path = path.field("ports");
            errors.forbidden(&path.index(index).field("nodePort"), "may not be used when `type` is 'ClusterIP'");
        }
    }
    check_repeated(ports, &path.field("ports"), errors);
    check_load_balancer(service, kind, &path, errors);
    check_external(service, &path, errors);
    check_policies(spec, kind, &path, errors);

    if let (Some(mode), Some(hints)) = (service.annotation(TOPOLOGY_MODE), service.annotation(TOPOLOGY_HINTS))
        && mode != hints
    {
        let detail = format!("must match annotations[{TOPOLOGY_HINTS}] when both are specified");
        errors.invalid(&Path::METADATA.field("annotations").key(TOPOLOGY_MODE), mode, detail);
    }
}

/// A Service that is a mere name has no addresses.
fn check_external_name(spec: ServiceSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    for (field, is_set) in [
        ("clusterIPs", !spec.cluster_ip().is_empty() || spec.cluster_ips().is_set()),
        ("ipFamilies", spec.ip_families().is_set()),
        ("ipFamilyPolicy", spec.ip_family_policy().is_some()),
    ] {
        if is_set {
            errors.forbidden(&path.field(field), "may not be set for ExternalName services");
        }
    }
    let name = spec.external_name().strip_suffix('.').unwrap_or(spec.external_name());
    errors.check_required(&path.field("externalName"), name, names::dns1123_subdomain);
}

fn check_affinity(spec: ServiceSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    check_choice(spec.session_affinity(), &["ClientIP", "None"], &path.field("sessionAffinity"), errors);
    if let Some(seconds) = spec.session_affinity_config().client_ip().timeout_seconds()
        && !(1..=86400).contains(&seconds)
    {
        let path = path.field("sessionAffinityConfig");
        let path = path.field("clientIP");
        errors.invalid(&path.field("timeoutSeconds"), seconds, "must be greater than 0 and less than 86400");
    }
}

/// Checks how traffic from beyond the cluster comes in, which makes sense only where there is any.
fn check_external(service: &Object, path: &Path<'_>, errors: &mut Errors) {
    let spec = Service::of(service).spec();
    let policy = spec.external_traffic_policy();
    let policy_path = path.field("externalTrafficPolicy");
    if is_reached_from_outside(spec) {
        check_choice(policy, &["Cluster", "Local"], &policy_path, errors);
    } else if !policy.is_empty() {
        errors.invalid(&policy_path, policy, "may only be set for externally-accessible services");
    }
    let port = spec.health_check_node_port();
    let port_path = path.field("healthCheckNodePort");
    match (needs_health_check(service), port) {
        (true, 0) => errors.required(&port_path, ""),
        (true, port) => errors.check_port(&port_path, port),
        (false, 0) => {}
        (false, port) => {
            let detail = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
            errors.invalid(&port_path, port, detail);
        }
    }
}

fn external_ip(address: &str) -> Vec<String> {
    let problems = names::ip(address);
    if problems.is_empty() { names::endpoint_ip(address) } else { problems }
}

/// Checks what only a load balancer reads.
fn check_load_balancer(service: &Object, kind: &str, path: &Path<'_>, errors: &mut Errors) {
    const ONLY: &str = "may only be used when `type` is 'LoadBalancer'";
    let balanced = kind == "LoadBalancer";
    let spec = Service::of(service).spec();

    let field = spec.load_balancer_source_ranges();
    let annotation = service.annotation(SOURCE_RANGES_ANNOTATION);
    let ranges = source_ranges(field, annotation);
    if !field.is_empty() {
        // Kubernetes spells the path like this.
        let path = path.field("LoadBalancerSourceRanges");
        if !balanced {
            errors.forbidden(&path, ONLY);
        }
        errors.check_each(&path, ranges.into_iter(), names::cidr);
    } else if annotation.is_some() {
        let annotations = Path::Root.field("metadata.annotations");
        let path = annotations.key(SOURCE_RANGES_ANNOTATION);
        if !balanced {
            errors.forbidden(&path, ONLY);
        }
        for range in ranges {
            errors.check(&path, range, names::cidr);
        }
    }

    for (field, is_set) in [
        ("allocateLoadBalancerNodePorts", spec.allocate_load_balancer_node_ports().is_some()),
        ("loadBalancerClass", spec.load_balancer_class().is_some()),
    ] {
        if !balanced && is_set {
            errors.forbidden(&path.field(field), ONLY);
        }
    }
    if let Some(class) = spec.load_balancer_class().filter(|_| balanced) {
        errors.check(&path.field("loadBalancerClass"), class, names::qualified_name);
    }
}

fn check_policies(spec: ServiceSpec<'_>, kind: &str, path: &Path<'_>, errors: &mut Errors) {
    let inside = spec.internal_traffic_policy();
    if inside.is_none() && kind != EXTERNAL {
        errors.required(&path.field("internalTrafficPolicy"), "");
    }
    errors.check_one_of(&path.field("internalTrafficPolicy"), inside, &["Cluster", "Local"]);
    let known = ["PreferClose", "PreferSameZone", "PreferSameNode"];
    errors.check_one_of(&path.field("trafficDistribution"), spec.traffic_distribution(), &known);
}

fn check_ports(ports: List<'_, ServicePort<'_>>, path: &Path<'_>, errors: &mut Errors) {
    let mut port_names = HashSet::new();
    for (path, port) in path.items(ports) {
        let name = port.name();
        if name.is_empty() {
            if ports.len() > 1 {
                errors.required(&path.field("name"), "");
            }
        } else if port_names.contains(&name) {
            errors.duplicate(&path.field("name"), name);
        } else {
            errors.check(&path.field("name"), name, names::dns1123_label);
            port_names.insert(name);
        }
        errors.check_port(&path.field("port"), port.port());
        check_choice(port.protocol(), &["SCTP", "TCP", "UDP"], &path.field("protocol"), errors);
        check_port_or_name(port.target_port(), &path.field("targetPort"), errors);
        errors.check_if_set(&path.field("appProtocol"), port.app_protocol(), names::qualified_name);
    }
}

/// Checks that traffic can be told apart by port and protocol, on the nodes and at the Service's own address.
fn check_repeated(ports: List<'_, ServicePort<'_>>, path: &Path<'_>, errors: &mut Errors) {
    let repeated = |number: fn(ServicePort<'_>) -> i64| {
        let mut known = HashSet::new();
        let all = ports.iter().enumerate();
        let all = all.map(move |(index, port)| (index, (number(port), port.protocol())));
        all.filter(move |&(_, (number, protocol))| number != 0 && !known.insert((number, protocol)))
    };
    for (index, (number, _)) in repeated(|port| port.node_port()) {
        errors.duplicate(&path.index(index).field("nodePort"), number);
    }
    for (index, (number, protocol)) in repeated(|port| port.port()) {
        // Kubernetes shows a port with nothing but these.
        let shown = format!(
            "{{\"Name\":\"\",\"Protocol\":\"{protocol}\",\"AppProtocol\":null,\"Port\":{number},\"TargetPort\":0,\"NodePort\":0}}"
        );
        errors.duplicate(&path.index(index), Value::Text(shown));
    }
}

/// An address that was given out stays until the type has no use for it, and so does what a load balancer was told.
pub(super) fn update(new: &Object, old: &Object, errors: &mut Errors) {
    let spec = Service::of(new).spec();
    let old_spec = Service::of(old).spec();
    let path = Path::SPEC;
    if needs_health_check(new) && needs_health_check(old) {
        let before = old_spec.health_check_node_port();
        // One that was made before such ports were given out gets its first.
        if before != 0 && spec.health_check_node_port() != before {
            errors.forbidden(&path.field("healthCheckNodePort"), "field is immutable");
        }
    }
    let class = spec.load_balancer_class();
    if spec.type_() == "LoadBalancer" && old_spec.type_() == "LoadBalancer" && class != old_spec.load_balancer_class() {
        let class = class.map_or_else(|| shown(None), Value::from);
        errors.invalid(&path.field("loadBalancerClass"), class, "may not change once set");
    }
    let list = path.field("clusterIPs");
    if spec.type_() == "ExternalName" || old_spec.type_() == "ExternalName" {
        return;
    }
    let before = old_spec.cluster_ips();
    let now = spec.cluster_ips();
    if before.first().is_some_and(|was| was != now.first().unwrap_or_default()) {
        errors.invalid(&list.index(0), now.shown(), "may not change once set");
    }
    if before.get(1).zip(now.get(1)).is_some_and(|(was, now)| was != now) {
        errors.invalid(&list.index(1), now.shown(), "may not change once set");
    }
}

/// What a load balancer reports. The nodes program their rules from it.
pub(super) fn status(new: &Object, old: &Object, errors: &mut Errors) {
    let stored = Service::of(old).status().load_balancer().ingress();
    let path = Path::STATUS.field("loadBalancer");
    let path = path.field("ingress");
    let check_type = |service: &Object, errors: &mut Errors| {
        let service = Service::of(service);
        if service.spec().type_() != "LoadBalancer" && !service.status().load_balancer().ingress().is_empty() {
            errors.forbidden(&path, "may only be used when `spec.type` is 'LoadBalancer'");
        }
    };
    check_ratcheted(new, old, check_type, errors);

    for (path, point) in path.items(Service::of(new).status().load_balancer().ingress()) {
        let (ip, mode, host) = (point.ip(), point.ip_mode(), point.hostname());
        if !stored.iter().any(|stored| stored.ip() == ip) {
            errors.check_unless_empty(&path.field("ip"), ip, names::ip);
        }
        match (ip, mode) {
            (_, None) => {}
            ("", _) => errors.forbidden(&path.field("ipMode"), "may not be specified when `ip` is not set"),
            (_, Some(mode)) => check_choice(mode, &["Proxy", "VIP"], &path.field("ipMode"), errors),
        }
        if !host.is_empty() {
            errors.check(&path.field("hostname"), host, names::dns1123_subdomain);
            // Some resolvers accept an address with leading zeros.
            if host.split('.').count() == 4 && host.split('.').all(|octet| octet.parse::<u8>().is_ok()) {
                errors.invalid(&path.field("hostname"), host, "must be a DNS name, not an IP address");
            }
        }
    }
}

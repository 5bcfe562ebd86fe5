//! `Service`: a stable address for a set of pods. The API server allocates ClusterIPs and node ports after defaulting
//! and before validation.

use jiff::Timestamp;

use crate::names;
use crate::object::Object;
use crate::schema::types;
use crate::selector::LabelSelector;
use crate::strategy::{Kind, PROXY_VERBS, READ_AND_CHANGE, SelectableField, Subresource, field_paths};
use crate::table::{Row, age_column, column, name_column, or_none, wide};
use crate::value::{Node, Struct};

mod addresses;
mod check;
mod warnings;

pub use addresses::check_addresses;

const EXTERNAL: &str = "ExternalName";

const FIELDS: [SelectableField; 2] = [SelectableField::text("spec.clusterIP"), SelectableField::text("spec.type")];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "services",
    singular: "service",
    kind: "Service",
    short_names: &["svc"],
    categories: &["all"],
    subresources: &[
        Subresource { name: "proxy", group: "", version: "", kind: "ServiceProxyOptions", verbs: PROXY_VERBS },
        Subresource { name: "status", group: "", version: "", kind: "Service", verbs: READ_AND_CHANGE },
    ],
    ty: &types::CORE_V1_SERVICE,
    selectable: &FIELDS,
    field_paths: &field_paths(&FIELDS),
    columns: &[
        name_column(),
        column("Type", "The type of the service."),
        column("Cluster-IP", "The service's cluster IP."),
        column("External-IP", "The service's external IP addresses."),
        column("Port(s)", "Ports and protocols, with the port on every node if there is one."),
        age_column(),
        wide("Selector", "Labels of the pods behind the service."),
    ],
    row,
    // Relaxed since 1.34: any DNS label will do, digits first included.
    name_rule: names::dns1123_label,
    create_on_update: true,
    returns_deleted: true,
    defaults,
    on_create,
    on_update,
    check: check::service,
    check_update: check::update,
    check_status_update: check::status,
    warnings: warnings::warnings,
    ..Kind::BASE
};

fn defaults(service: &mut Struct) {
    let spec = service.struct_at("spec");
    spec.set_default("sessionAffinity", "None");
    spec.set_default("type", "ClusterIP");
    match spec.str_at("sessionAffinity") {
        "ClientIP" => {
            spec.set_default("sessionAffinityConfig.clientIP.timeoutSeconds", 10800_i64);
        }
        _ => drop(spec.remove("sessionAffinityConfig")),
    }
    for port in spec.get_mut("ports").and_then(Node::as_list_mut).into_iter().flatten().filter_map(Node::as_struct_mut)
    {
        port.set_default("protocol", "TCP");
        let given = port.get("targetPort").is_some_and(|target| *target != Node::Int(0) && target.as_str() != Some(""));
        if !given {
            let number = port.i64_at("port").unwrap_or(0);
            port.set("targetPort", number);
        }
    }
    let kind = spec.str_at("type").to_owned();
    if is_reached_from_outside(spec) {
        spec.set_default("externalTrafficPolicy", "Cluster");
    }
    if kind != EXTERNAL {
        spec.set_default("internalTrafficPolicy", "Cluster");
    }
    if kind == "LoadBalancer" {
        spec.set_default("allocateLoadBalancerNodePorts", true);
    }
}

/// Whether anything beyond the cluster can lead to the Service.
fn is_reached_from_outside(spec: &Struct) -> bool {
    match spec.str_at("type") {
        "NodePort" | "LoadBalancer" => true,
        "ClusterIP" => !spec.items_at("externalIPs").is_empty(),
        _ => false,
    }
}

/// Whether a load balancer asks the nodes which of them have pods of the Service.
pub fn needs_health_check(service: &Object) -> bool {
    service.str_at("spec.type") == "LoadBalancer" && service.str_at("spec.externalTrafficPolicy") == "Local"
}

/// Families are those of the addresses.
fn on_create(service: &mut Object) {
    keep_allocated(service, None);
    let spec = service.body.struct_at("spec");
    if spec.str_at("type") == EXTERNAL {
        return;
    }
    let dual = spec.items_at("ipFamilies").len() == 2 || spec.items_at("clusterIPs").len() == 2;
    spec.set_default("ipFamilyPolicy", if dual { "RequireDualStack" } else { "SingleStack" });
    if spec.items_at("ipFamilies").is_empty() {
        let family = if spec.str_at("clusterIP").contains(':') { "IPv6" } else { "IPv4" };
        spec.set("ipFamilies", vec![family]);
    }
}

fn on_update(new: &mut Object, old: &Object) {
    drop_what_is_past(new, old);
    keep_allocated(new, Some(old));
}

/// Fields that an allocator filled stay when the client leaves them out, as long as the type still has them.
pub fn keep_allocated(service: &mut Object, old: Option<&Object>) {
    if service.str_at("spec.type") == EXTERNAL {
        return;
    }
    let spec = service.body.struct_at("spec");
    let old = old.and_then(|old| old.at("spec")?.as_struct()).filter(|old| old.str_at("type") != EXTERNAL);
    addresses::align(spec, old);
    if let Some(old) = old.filter(|_| matches!(spec.str_at("type"), "NodePort" | "LoadBalancer")) {
        keep_node_ports(spec, old);
    }
}

/// What only another type has goes with that type, unless the client says something new there: that is a mistake.
fn drop_what_is_past(new: &mut Object, old: &Object) {
    let balanced = new.str_at("spec.type") == "LoadBalancer";
    let outside = new.at("spec").and_then(Node::as_struct).is_some_and(is_reached_from_outside);
    let checked = needs_health_check(new);
    let named = new.str_at("spec.type") != EXTERNAL;
    for (field, belongs) in [
        ("spec.clusterIP", named),
        ("spec.clusterIPs", named),
        ("spec.ipFamilies", named),
        ("spec.ipFamilyPolicy", named),
        ("spec.internalTrafficPolicy", named),
        ("spec.externalTrafficPolicy", outside),
        ("spec.healthCheckNodePort", checked),
        ("spec.allocateLoadBalancerNodePorts", balanced),
        ("spec.loadBalancerClass", balanced),
    ] {
        if !belongs && new.at(field) == old.at(field) {
            new.body.remove(field);
        }
    }
    if !balanced {
        new.body.remove("status.loadBalancer");
    }
}

/// A port is known by its name, so that it keeps its number on the nodes when its own changes.
fn keep_node_ports(spec: &mut Struct, old: &Struct) {
    let number = |port: &Node| port.i64_at("nodePort").filter(|number| *number != 0);
    let given: Vec<i64> = spec.items_at("ports").iter().filter_map(number).collect();
    for port in spec.get_mut("ports").and_then(Node::as_list_mut).into_iter().flatten() {
        let before = old.items_at("ports").iter().rfind(|before| before.str_at("name") == port.str_at("name"));
        let before = before.and_then(number).filter(|before| !given.contains(before));
        if let (None, Some(before)) = (number(port), before) {
            port.set("nodePort", before);
        }
    }
}

fn row(service: &Object, now: Timestamp) -> Row {
    let selector = service.at("spec.selector").and_then(Node::as_map).map(LabelSelector::from_labels);
    Row::of([
        service.name().into(),
        service.str_at("spec.type").into(),
        or_none(service.str_at("spec.clusterIP")),
        external(service).into(),
        ports(service.body.items_at("spec.ports")).into(),
        Row::age(service, now),
        or_none(&selector.map(|selector| selector.to_string()).unwrap_or_default()),
    ])
}

fn external(service: &Object) -> String {
    let own: Vec<&str> = service.body.items_at("spec.externalIPs").iter().filter_map(Node::as_str).collect();
    let ingress = service.body.items_at("status.loadBalancer.ingress").iter();
    let given: Vec<&str> = ingress
        .map(|ingress| match ingress.str_at("ip") {
            "" => ingress.str_at("hostname"),
            address => address,
        })
        .collect();
    match service.str_at("spec.type") {
        "ExternalName" => service.str_at("spec.externalName").to_owned(),
        "LoadBalancer" if own.is_empty() && given.is_empty() => "<pending>".to_owned(),
        "LoadBalancer" => [given, own].concat().join(","),
        _ if own.is_empty() => "<none>".to_owned(),
        _ => own.join(","),
    }
}

fn ports(ports: &[Node]) -> String {
    let one = |port: &Node| {
        let (number, protocol) = (port.i64_at("port").unwrap_or(0), port.str_at("protocol"));
        match port.i64_at("nodePort").unwrap_or(0) {
            0 => format!("{number}/{protocol}"),
            node => format!("{number}:{node}/{protocol}"),
        }
    };
    if ports.is_empty() { "<none>".to_owned() } else { ports.iter().map(one).collect::<Vec<_>>().join(",") }
}

#[cfg(test)]
mod tests;

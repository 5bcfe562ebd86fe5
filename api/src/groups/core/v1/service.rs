//! `Service`: a stable address for a set of pods. The API server allocates ClusterIPs and node ports after defaulting
//! and before validation.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    value::{Node, Struct},
    view::{
        List, View as _,
        core::v1::{Service, ServicePort, ServiceSpec, ServiceSpecMut},
    },
};

use crate::strategy::{Kind, PROXY_VERBS, SelectableField, Subresource, field_paths};
use crate::table::{Cell, age_column, column, name_column, or_none, wide};

mod addresses;
mod check;
mod warnings;

pub use addresses::check_addresses;

const EXTERNAL: &str = "ExternalName";

const FIELDS: [SelectableField; 2] = [SelectableField::text("spec.clusterIP"), SelectableField::text("spec.type")];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "services",
    short_names: &["svc"],
    categories: &["all"],
    subresources: &[Subresource::new("proxy", "ServiceProxyOptions", PROXY_VERBS), Subresource::STATUS],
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
    cells,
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
    ..Kind::BASE.for_type(&types::CORE_V1_SERVICE)
};

fn defaults(service: &mut Struct) {
    let mut service = Service::edit(service);
    let mut spec = service.spec();
    spec.session_affinity().set_default("None");
    spec.type_().set_default("ClusterIP");
    match spec.view().session_affinity() {
        "ClientIP" => {
            spec.session_affinity_config().client_ip().timeout_seconds().set_default(10800_i64);
        }
        _ => spec.session_affinity_config().unset(),
    }
    for mut port in spec.ports().iter_mut() {
        port.protocol().set_default("TCP");
        if port.view().target_port().as_node().is_none_or(Node::is_zero) {
            let number = port.view().port();
            port.target_port().set(number);
        }
    }
    let kind = spec.view().type_().to_owned();
    if is_reached_from_outside(spec.view()) {
        spec.external_traffic_policy().set_default("Cluster");
    }
    if kind != EXTERNAL {
        spec.internal_traffic_policy().set_default("Cluster");
    } else if matches!(spec.view().internal_traffic_policy(), Some("Cluster" | "Local")) {
        spec.internal_traffic_policy().unset();
    }
    if kind == "LoadBalancer" {
        spec.allocate_load_balancer_node_ports().set_default(true);
        for mut point in service.status().load_balancer().ingress().iter_mut() {
            if !point.view().ip().is_empty() {
                point.ip_mode().set_default("VIP");
            }
        }
    }
}

/// Whether anything beyond the cluster can lead to the Service.
fn is_reached_from_outside(spec: ServiceSpec<'_>) -> bool {
    match spec.type_() {
        "NodePort" | "LoadBalancer" => true,
        "ClusterIP" => !spec.external_ips().is_empty(),
        _ => false,
    }
}

/// Whether a load balancer asks the nodes which of them have pods of the Service.
pub fn needs_health_check(service: &Object) -> bool {
    let spec = Service::of(service).spec();
    spec.type_() == "LoadBalancer" && spec.external_traffic_policy() == "Local"
}

/// Families are those of the addresses.
fn on_create(service: &mut Object) {
    keep_allocated(service, None);
    let mut service = Service::edit(service);
    let mut spec = service.spec();
    if spec.view().type_() == EXTERNAL {
        return;
    }
    let dual = spec.view().ip_families().len() == 2 || spec.view().cluster_ips().len() == 2;
    spec.ip_family_policy().set_default(if dual { "RequireDualStack" } else { "SingleStack" });
    if spec.view().ip_families().is_empty() {
        let family = if spec.view().cluster_ip().contains(':') { "IPv6" } else { "IPv4" };
        spec.ip_families().set(vec![family]);
    }
}

fn on_update(new: &mut Object, old: &Object) {
    drop_what_is_past(new, old);
    keep_allocated(new, Some(old));
}

/// Fields that an allocator filled stay when the client leaves them out, as long as the type still has them.
pub fn keep_allocated(service: &mut Object, old: Option<&Object>) {
    if Service::of(&*service).spec().type_() == EXTERNAL {
        return;
    }
    let mut service = Service::edit(service);
    let mut spec = service.spec();
    let old = old.and_then(|old| Service::of(old).spec().present()).filter(|old| old.type_() != EXTERNAL);
    addresses::align(&mut spec, old);
    if let Some(old) = old.filter(|_| matches!(spec.view().type_(), "NodePort" | "LoadBalancer")) {
        keep_node_ports(&mut spec, old);
    }
}

/// What only another type has goes with that type, unless the client says something new there: that is a mistake.
fn drop_what_is_past(new: &mut Object, old: &Object) {
    let spec = Service::of(&*new).spec();
    let balanced = spec.type_() == "LoadBalancer";
    let outside = is_reached_from_outside(spec);
    let checked = needs_health_check(new);
    let named = spec.type_() != EXTERNAL;
    let old = Service::of(old).spec();
    let mut new = Service::edit(new);
    for (field, belongs) in [
        ("clusterIP", named),
        ("clusterIPs", named),
        ("ipFamilies", named),
        ("ipFamilyPolicy", named),
        ("internalTrafficPolicy", named),
        ("externalTrafficPolicy", outside),
        ("healthCheckNodePort", checked),
        ("allocateLoadBalancerNodePorts", balanced),
        ("loadBalancerClass", balanced),
    ] {
        if !belongs && new.view().spec().member(field) == old.member(field) {
            new.spec().member(field).unset();
        }
    }
    if !balanced {
        new.status().load_balancer().unset();
    }
}

/// A port is known by its name, so that it keeps its number on the nodes when its own changes.
fn keep_node_ports(spec: &mut ServiceSpecMut<'_>, old: ServiceSpec<'_>) {
    let number = |port: ServicePort<'_>| Some(port.node_port()).filter(|number| *number != 0);
    let given: Vec<i64> = spec.view().ports().iter().filter_map(number).collect();
    for mut port in spec.ports().iter_mut() {
        let before = old.ports().iter().rfind(|before| before.name() == port.view().name());
        let before = before.and_then(number).filter(|before| !given.contains(before));
        if let (None, Some(before)) = (number(port.view()), before) {
            port.node_port().set(before);
        }
    }
}

fn cells(service: &Object) -> Vec<Cell> {
    let spec = Service::of(service).spec();

    vec![
        spec.type_().into(),
        or_none(spec.cluster_ip()),
        external(service).into(),
        ports(spec.ports()).into(),
        super::pod_template::label_cell(spec.selector()),
    ]
}

fn external(service: &Object) -> String {
    let spec = Service::of(service).spec();
    let own = spec.external_ips().to_vec();
    let ingress = Service::of(service).status().load_balancer().ingress().iter();
    let given: Vec<&str> = ingress
        .map(|ingress| match ingress.ip() {
            "" => ingress.hostname(),
            address => address,
        })
        .collect();
    match spec.type_() {
        "ExternalName" => spec.external_name().to_owned(),
        "LoadBalancer" if own.is_empty() && given.is_empty() => "<pending>".to_owned(),
        "LoadBalancer" => [given, own].concat().join(","),
        _ if own.is_empty() => "<none>".to_owned(),
        _ => own.join(","),
    }
}

fn ports(ports: List<'_, ServicePort<'_>>) -> String {
    let one = |port: ServicePort<'_>| {
        let (number, protocol) = (port.port(), port.protocol());
        match port.node_port() {
            0 => format!("{number}/{protocol}"),
            node => format!("{number}:{node}/{protocol}"),
        }
    };
    if ports.is_empty() { "<none>".to_owned() } else { ports.iter().map(one).collect::<Vec<_>>().join(",") }
}

#[cfg(test)]
mod tests;

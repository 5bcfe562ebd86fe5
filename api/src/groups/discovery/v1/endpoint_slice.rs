//! `EndpointSlice`: a subset of a Service's endpoints.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    value::Struct,
    view::{
        List, View as _,
        discovery::v1::{EndpointPort, EndpointSlice},
    },
};

use crate::groups::core::v1::{endpoints::shorten, pod_spec::check_choice};
use crate::groups::immutable;
use crate::strategy::{Generation, Kind};
use crate::table::{Cell, age_column, column, name_column};
use crate::warnings::Warnings;

mod endpoints;

use endpoints::Reach;

const PORTS_MAX: usize = 20_000;
const PROTOCOLS: [&str; 3] = ["SCTP", "TCP", "UDP"];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "endpointslices",
    columns: &[
        name_column(),
        column("AddressType", "The address type."),
        column("Ports", "The first ports at every address."),
        column("Endpoints", "The first addresses."),
        age_column(),
    ],
    cells,
    generation: Generation::Content,
    defaults,
    on_create: drop_topology,
    on_update: |new, old| {
        if EndpointSlice::of(&*new).endpoints() != EndpointSlice::of(old).endpoints() {
            drop_topology(new);
        }
    },
    check,
    check_update: |new, old, errors| {
        let [new, old] = [new, old].map(|slice| EndpointSlice::of(slice).address_type());
        immutable::check_text(new, old, &Path::Root.field("addressType"), errors);
    },
    warnings,
    ..Kind::BASE.for_type(&types::DISCOVERY_V1_ENDPOINT_SLICE)
};

fn warnings(slice: &Object, warnings: &mut Warnings) {
    const CONTROLLERS: [&str; 2] = ["endpointslice-controller.k8s.io", "endpointslicemirroring-controller.k8s.io"];
    // They write the usual form, and often.
    if slice.label("endpointslice.kubernetes.io/managed-by").is_some_and(|manager| CONTROLLERS.contains(&manager)) {
        return;
    }
    let view = EndpointSlice::of(slice);
    if view.address_type() == "FQDN" {
        warnings.at(&Path::Root.field("addressType"), "FQDN endpoints are deprecated");
    }
    let path = Path::Root.field("endpoints");
    for (path, endpoint) in path.items(view.endpoints()) {
        for (path, address) in path.field("addresses").items(endpoint.addresses()) {
            warnings.ip(address, &path);
        }
    }
}

fn defaults(slice: &mut Struct) {
    for mut port in EndpointSlice::edit(slice).ports().iter_mut() {
        port.name().set_default("");
        port.protocol().set_default("TCP");
    }
}

/// Only `v1beta1` could write `deprecatedTopology`.
fn drop_topology(slice: &mut Object) {
    for mut endpoint in EndpointSlice::edit(slice).endpoints().iter_mut() {
        endpoint.deprecated_topology().unset();
    }
}

fn cells(slice: &Object) -> Vec<Cell> {
    let view = EndpointSlice::of(slice);
    let port = |port: EndpointPort<'_>| match (port.name().unwrap_or_default(), port.port()) {
        (_, Some(number)) => number.to_string(),
        ("", None) => "*".to_owned(),
        (name, None) => name.to_owned(),
    };
    let ports: Vec<String> = view.ports().iter().map(port).collect();
    let ports = if ports.is_empty() { "<unset>".to_owned() } else { shorten(&ports) };
    let endpoints = view.endpoints();
    let addresses: Vec<String> =
        endpoints.iter().flat_map(|endpoint| endpoint.addresses()).map(str::to_owned).collect();
    let addresses = if addresses.is_empty() { "<unset>".to_owned() } else { shorten(&addresses) };
    vec![view.address_type().into(), ports.into(), addresses.into()]
}

fn check(slice: &Object, errors: &mut Errors) {
    let root = Path::Root;
    let view = EndpointSlice::of(slice);
    let family = view.address_type();
    check_choice(family, &["FQDN", "IPv4", "IPv6"], &root.field("addressType"), errors);
    check_ports(view.ports(), &root.field("ports"), errors);
    // A master that is alone on its host may have no other address, and is learned from here.
    let of_masters = slice.namespace() == "default" && slice.label("kubernetes.io/service-name") == Some("kubernetes");
    let reach = if of_masters { Reach::Any } else { Reach::Others };
    endpoints::check(view.endpoints(), family, reach, &root.field("endpoints"), errors);
}

fn check_ports(ports: List<'_, EndpointPort<'_>>, path: &Path<'_>, errors: &mut Errors) {
    if ports.len() > PORTS_MAX {
        errors.too_many(path, ports.len(), PORTS_MAX);
        return;
    }
    let mut seen = std::collections::BTreeSet::new();
    for (path, port) in path.items(ports) {
        let name = port.name().unwrap_or_default();
        errors.check_unless_empty(&path.field("name"), name, names::dns1123_label);
        if !seen.insert(name) {
            errors.duplicate(&path.field("name"), name);
        }
        errors.check_one_of(&path.field("protocol"), port.protocol().unwrap_or_default(), &PROTOCOLS);
        errors.check_if_set(&path.field("appProtocol"), port.app_protocol(), names::qualified_name);
    }
}

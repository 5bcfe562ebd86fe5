//! The allocator of exclusive values: ClusterIPs and node ports of Services, and pod CIDRs of Nodes.
//!
//! An object's allocations follow from the object alone, so they are made and released in the transaction that writes
//! it, and need no repair loop.

use std::collections::BTreeSet;

use api::{kind::Kind, status::Status};
use apimachinery::{
    Object,
    validation::{Errors, Path, Value},
    view::{
        View as _,
        core::v1::{Node, Service, ServicePort},
    },
};

use crate::{error::Error, registry::storage::Storage};

const ROOT: &str = "/kontiki/claims/";

/// The key of a Service's address, the same for every spelling of it.
pub(crate) fn address(address: &str) -> String {
    match address.parse::<std::net::Ipv6Addr>() {
        Ok(canonical) => format!("{ROOT}service-address/{canonical}"),
        Err(_) => format!("{ROOT}service-address/{address}"),
    }
}

/// The key of a Service's node port.
pub(crate) fn node_port(port: i64) -> String {
    format!("{ROOT}node-port/{port}")
}

/// Everything an object claims.
pub(crate) fn of(kind: &Kind, object: &Object) -> BTreeSet<String> {
    match (kind.group, kind.plural) {
        ("", "services") => {
            let spec = Service::of(object).spec();
            let addresses = spec.cluster_ips().iter().filter(|ip| !matches!(*ip, "" | "None")).map(address);
            let ports = spec.ports().iter().map(ServicePort::node_port).chain([spec.health_check_node_port()]);
            addresses.chain(ports.filter(|port| *port > 0).map(node_port)).collect()
        }
        ("", "nodes") => {
            Node::of(object).spec().pod_cidrs().iter().map(|range| format!("{ROOT}pod-range/{range}")).collect()
        }
        _ => BTreeSet::new(),
    }
}

/// What a change takes, and what it gives back.
pub(crate) fn difference(
    kind: &Kind,
    old: Option<&Object>,
    new: Option<&Object>,
) -> (BTreeSet<String>, BTreeSet<String>) {
    let held = |object: Option<&Object>| object.map_or_default(|object| of(kind, object));
    let (before, after) = (held(old), held(new));
    (after.difference(&before).cloned().collect(), before.difference(&after).cloned().collect())
}

/// The refusal of an object whose claim somebody else holds.
pub(crate) fn taken(kind: &Kind, object: &Object, claims: &BTreeSet<String>, storage: &Storage) -> Error {
    let view = storage.view();
    let mut errors = Errors::default();
    let spec = Path::SPEC;
    for claim in claims.iter().filter(|claim| view.get(claim.as_bytes()).is_some()).take(Errors::MOST) {
        let (what, value) = claim.strip_prefix(ROOT).and_then(|rest| rest.split_once('/')).unwrap_or_default();
        match what {
            "service-address" => {
                let detail = format!("failed to allocate IP {value}: provided IP is already allocated");
                errors.invalid(&spec.field("clusterIPs"), Value::text(format!("[\"{value}\"]")), detail);
            }
            "node-port" => {
                let ports = Service::of(object).spec().ports();
                let number = value.parse().ok();
                let index = ports.iter().position(|port| Some(port.node_port()) == number);
                let list = spec.field("ports");
                let port = list.index(index.unwrap_or_default());
                let path = if index.is_some() { port.field("nodePort") } else { spec.field("healthCheckNodePort") };
                errors.invalid(&path, Value::text(value), "provided port is already allocated");
            }
            _ => errors.invalid(&spec.field("podCIDRs"), value, "the range belongs to another node"),
        }
    }
    if errors.is_empty() {
        return Status::modified(kind.resource(), object.name()).into();
    }
    Status::invalid(kind.grouped_kind(), object.name(), &errors).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(ips: &[&str], ports: &[i64]) -> Object {
        let mut service = Object::of("v1", "Service").unwrap();
        service.set("spec.clusterIPs", ips.to_vec());
        for port in ports {
            let mut entry = service.body.struct_at("spec").new_item("ports").unwrap();
            entry.set("nodePort", *port);
            service.body.list_at("spec.ports").push(entry.into());
        }
        service
    }

    #[test]
    fn a_change_takes_what_is_new_and_gives_back_what_is_gone() {
        let kind = api::kind::lookup("", "v1", "services").unwrap();
        let (old, new) = (service(&["10.0.0.1"], &[30000]), service(&["10.0.0.1"], &[30001, 30001]));
        let (claim, release) = difference(kind, Some(&old), Some(&new));
        assert_eq!(claim.into_iter().collect::<Vec<_>>(), ["/kontiki/claims/node-port/30001"]);
        assert_eq!(release.into_iter().collect::<Vec<_>>(), ["/kontiki/claims/node-port/30000"]);
        let (claim, release) = difference(kind, Some(&new), None);
        assert_eq!((claim.len(), release.len()), (0, 2));
        assert!(of(kind, &service(&["None"], &[])).is_empty());
    }
}

//! Chooses the ClusterIPs and node ports of Services. They are allocated in the transaction that writes the Service.

use std::collections::{BTreeMap, BTreeSet};

use api::{
    Object,
    core::v1::service::{check_addresses, keep_allocated, needs_health_check},
    status::Status,
    validation::{Errors, Path, Value},
    view::{
        View as _,
        core::v1::{Service, ServicePort, ServiceSpec},
    },
};

use super::{Change, Operation};
use apimachinery::cidr::Cidr;

use crate::{error::Result, registry::allocator};

mod families;
pub(super) mod ranges;

/// Random picks before the range is walked through.
const PICKS: usize = 64;

pub(super) fn admit(change: &Change<'_>, service: &mut Object) -> Result<()> {
    if !change.is("", "services") || change.operation == Operation::Delete {
        return Ok(());
    }
    keep_allocated(service, change.old);
    let external = Service::of(&*service).spec().type_() == "ExternalName";
    if !external {
        addresses(change, service)?;
    }
    ports(change, service, !external)?;
    health_check_port(change, service)
}

/// Gives the Service one address of each family it wants.
fn addresses(change: &Change<'_>, service: &mut Object) -> Result<()> {
    let mut errors = Errors::default();
    check_addresses(service, &mut errors);
    change.refuse_invalid(service, &errors)?;
    if families::are_free(service) {
        let errors = families::fill(service, change.old, &change.config.service_cidrs);
        return change.refuse_invalid(service, &errors);
    }
    let mut ips = Service::of(&*service).spec().cluster_ips().to_strings();
    let ranges = match families::choose(service, change.old, &change.config.service_cidrs) {
        Ok(ranges) => ranges,
        Err(errors) => return change.refuse_invalid(service, &errors),
    };
    if families::is_reduced(service, change.old, ServiceSpec::cluster_ips) {
        ips.truncate(ranges.len());
    }
    if ips.first().is_none_or(|ip| ip != "None") {
        for range in ranges.iter().skip(ips.len()) {
            ips.push(free_address(change, range)?);
        }
        check(change, service, &ips)?;
    }
    let mut service = Service::edit(service);
    let mut spec = service.spec();
    spec.ip_families().set(ranges.iter().map(families::name).collect::<Vec<_>>());
    spec.ip_family_policy().set_default("SingleStack");
    spec.cluster_ip().set(ips.first().map(String::as_str).unwrap_or_default());
    spec.cluster_ips().set(ips);
    Ok(())
}

/// An address from the first range of this one's family that is not full.
fn free_address(change: &Change<'_>, first: &Cidr) -> Result<String> {
    if let Some(address) = free_address_in(change, first) {
        return Ok(address);
    }
    let mut added =
        ranges::all(change)?.into_iter().filter(|range| range != first && range.is_ipv4() == first.is_ipv4());
    added.find_map(|range| free_address_in(change, &range)).ok_or_else(|| {
        let why =
            format!("failed to allocate a serviceIP: range {first} is full; add a range by creating a ServiceCIDR");
        Status::internal(why).into()
    })
}

fn free_address_in(change: &Change<'_>, range: &Cidr) -> Option<String> {
    let view = change.storage.view();
    let free = |place: u128| {
        let address = range.nth(place)?.to_string();
        view.get(allocator::address(&address).as_bytes()).is_none().then_some(address)
    };
    // The first address names the range, the second is the API server's; in IPv4 the last one is broadcast.
    let last = Some(range.size() - u128::from(range.is_ipv4())).filter(|last| *last > 2)?;
    let picked = (0..PICKS).find_map(|_| free(change.config.surroundings.pick(2..last)));
    picked.or_else(|| (2..last).take(1 << 20).find_map(free))
}

/// Addresses a client chose must be in a range. A Service keeps the ones it has.
fn check(change: &Change<'_>, service: &Object, ips: &[String]) -> Result<()> {
    let had = Service::of(change.old).spec().cluster_ips();
    let is_in = |ranges: &[Cidr], ip: &str| ip.parse().is_ok_and(|ip| ranges.iter().any(|range| range.contains(ip)));
    let is_new = |ip: &&String| !had.contains(ip);
    let outside: Vec<&String> =
        ips.iter().filter(is_new).filter(|ip| !is_in(&change.config.service_cidrs, ip)).collect();
    let ranges = if outside.is_empty() { Vec::new() } else { ranges::all(change)? };
    let mut errors = Errors::default();
    for ip in outside.into_iter().filter(|ip| !is_in(&ranges, ip)) {
        let known = ranges.iter().map(Cidr::to_string).collect::<Vec<_>>().join(", ");
        let detail = format!(
            "failed to allocate IP {ip}: the provided IP ({ip}) is not in the valid range. The range of valid IPs is {known}"
        );
        errors.invalid(&Path::Root.field("spec").field("clusterIPs"), Value::text(format!("[\"{ip}\"]")), detail);
    }
    change.refuse_invalid(service, &errors)
}

/// Gives every port that needs one a node port, and takes away those that are no longer needed.
fn ports(change: &Change<'_>, service: &mut Object, internal: bool) -> Result<()> {
    let spec = Service::of(&*service).spec();
    let kind = spec.type_();
    let allocate = spec.allocate_load_balancer_node_ports().unwrap_or(true);
    let wanted = internal && (kind == "NodePort" || (kind == "LoadBalancer" && allocate));
    let keeps = internal && matches!(kind, "NodePort" | "LoadBalancer");
    let old = node_ports(Service::of(change.old));
    let view = change.storage.view();
    let mut used = node_ports(Service::of(&*service));
    // In a new Service, the protocols of one port share a node port.
    let chosen = spec.ports().iter().rev().filter(|port| port.node_port() != 0);
    let mut by_port: BTreeMap<i64, i64> = chosen.map(|port| (port.port(), port.node_port())).collect();
    let mut errors = Errors::default();
    let list = Path::Root.field("spec");
    let list = list.field("ports");
    for (at, mut port) in Service::edit(&mut *service).spec().ports().iter_mut().enumerate() {
        let mut number = port.view().node_port();
        if !keeps && old.contains(&number) {
            number = 0;
        }
        if wanted && number == 0 {
            let taken = |port: &i64| used.contains(port) || view.get(allocator::node_port(*port).as_bytes()).is_some();
            let full = || Status::internal("failed to allocate a nodePort: range is full");
            let shared = by_port.get(&port.view().port()).copied().filter(|_| change.old.is_none());
            number = shared.or_else(|| free_port(change, taken)).ok_or_else(full)?;
            by_port.insert(port.view().port(), number);
        }
        if keeps {
            check_port(change, number, &list.index(at).field("nodePort"), &mut errors);
        }
        used.insert(number);
        match number {
            0 => port.node_port().unset(),
            _ => port.node_port().set(number),
        }
    }
    change.refuse_invalid(service, &errors)
}

fn node_ports(service: Service<'_>) -> BTreeSet<i64> {
    service.spec().ports().iter().map(ServicePort::node_port).filter(|port| *port != 0).collect()
}

/// Gives a Service the port at which a load balancer asks nodes whether they have pods of it.
fn health_check_port(change: &Change<'_>, service: &mut Object) -> Result<()> {
    if !needs_health_check(service) {
        return Ok(());
    }
    let port = |service: &Object| Service::of(service).spec().health_check_node_port();
    let mut number = port(service);
    if number == 0 {
        number = change.old.filter(|old| needs_health_check(old)).map(port).unwrap_or_default();
    }
    if number == 0 {
        let view = change.storage.view();
        let own = node_ports(Service::of(&*service));
        let taken = |port: &i64| own.contains(port) || view.get(allocator::node_port(*port).as_bytes()).is_some();
        number = free_port(change, taken).unwrap_or_default();
    }
    Service::edit(&mut *service).spec().health_check_node_port().set(number);
    let mut errors = Errors::default();
    check_port(change, number, &Path::Root.field("spec").field("healthCheckNodePort"), &mut errors);
    change.refuse_invalid(service, &errors)
}

/// Ports a client chose must be in the range; 0 is none.
fn check_port(change: &Change<'_>, number: i64, path: &Path<'_>, errors: &mut Errors) {
    let range = &change.config.node_ports;
    if number != 0 && !u16::try_from(number).is_ok_and(|number| range.contains(&number)) {
        let (first, last) = (range.start(), range.end());
        let detail = format!("provided port is not in the valid range. The range of valid ports is {first}-{last}");
        errors.invalid(path, Value::text(number), detail);
    }
}

fn free_port(change: &Change<'_>, taken: impl Fn(&i64) -> bool) -> Option<i64> {
    let range = change.config.node_ports.clone();
    let width = u64::from(range.end().saturating_sub(*range.start())) + 1;
    let pick =
        || i64::from(*range.start()) + i64::try_from(change.config.surroundings.random() % width).unwrap_or_default();
    let picked = (0..PICKS).map(|_| pick()).find(|port| !taken(port));
    picked.or_else(|| range.clone().map(i64::from).find(|port| !taken(port)))
}

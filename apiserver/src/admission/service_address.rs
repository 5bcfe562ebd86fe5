//! Chooses the ClusterIPs and node ports of Services. They are allocated in the transaction that writes the Service.
//!
//! As in Kubernetes, the lowest values of a range are its static band. They are left to Services that name their own, until the
//! rest is used up.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use api::{
    groups::core::v1::service::{check_addresses, keep_allocated, needs_health_check},
    status::Status,
};

use super::{Change, Operation};
use apimachinery::{
    Object,
    cidr::Cidr,
    validation::{Errors, Path, Value},
    view::{
        View as _,
        core::v1::{Service, ServicePort, ServiceSpec},
    },
};

use crate::{error::Result, registry::allocator};
use reserved_ports::Reserved;

mod families;
pub(super) mod ranges;
mod reserved_ports;

/// Random picks before the range is walked through.
const PICKS: usize = 64;
/// The most values that such a walk tries.
const WALK_MAX: usize = 1 << 20;
/// A range of at most this size has no static band, and a larger one has a band of at least this size.
const BAND_MIN: u128 = 16;

pub(super) fn admit(change: &Change<'_>, service: &mut Object) -> Result<()> {
    if !change.is("", "services") || change.operation == Operation::Delete {
        return Ok(());
    }
    keep_allocated(service, change.old);
    let external = Service::of(&*service).spec().type_() == "ExternalName";
    if !external {
        addresses(change, service)?;
    }

    let reserved = if has_node_ports(Service::of(&*service)) { reserved_ports::all(change)? } else { Reserved::new() };
    ports(change, service, &reserved)?;
    health_check_port(change, service, &reserved)
}

/// Whether the Service's type is one whose node ports are open.
fn has_node_ports(service: Service<'_>) -> bool {
    matches!(service.spec().type_(), "NodePort" | "LoadBalancer")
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
    spec.cluster_ip().set(ips.first().map_or_default(String::as_str));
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
    let band = static_band(range.size(), 16, 256);
    // The band begins with the second address.
    first_free(change, 2..last, 1 + band, free)
}

/// The size of the static band: one in `share` of a range's values, and at most `most`.
fn static_band(size: u128, share: u128, most: u128) -> u128 {
    if size <= BAND_MIN { 0 } else { (size / share).clamp(BAND_MIN, most) }
}

/// What `free` makes of some value of the range: of one from `dynamic_start` on, or else of a lower one.
fn first_free<T>(
    change: &Change<'_>,
    range: Range<u128>,
    dynamic_start: u128,
    free: impl Fn(u128) -> Option<T>,
) -> Option<T> {
    let split = dynamic_start.max(range.start).min(range.end);
    let bands = [split..range.end, range.start..split];
    bands.into_iter().filter(|band| !band.is_empty()).find_map(|band| {
        let picks = (0..PICKS).map(|_| change.config.env.pick(band.clone()));
        picks.chain(band.clone().take(WALK_MAX)).find_map(&free)
    })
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
        errors.invalid(&Path::SPEC.field("clusterIPs"), Value::text(format!("[\"{ip}\"]")), detail);
    }
    change.refuse_invalid(service, &errors)
}

/// Gives every port that needs one a node port, and takes away those that are no longer needed.
fn ports(change: &Change<'_>, service: &mut Object, reserved: &Reserved) -> Result<()> {
    let spec = Service::of(&*service).spec();
    let kind = spec.type_();
    let allocate = spec.allocate_load_balancer_node_ports().unwrap_or(true);
    let wanted = kind == "NodePort" || (kind == "LoadBalancer" && allocate);
    let keeps = has_node_ports(Service::of(&*service));
    let view = change.storage.view();
    let mut used = node_ports(Service::of(&*service));
    // They go with the type that had them. If the client names a new one as well, that is a mistake.
    let old = Service::of(change.old);
    let drops = !keeps && has_node_ports(old) && used.is_subset(&node_ports(old));
    // A port stays with its Service when the range changes.
    let held = if has_node_ports(old) { node_ports(old) } else { BTreeSet::new() };
    // In a new Service, the protocols of one port share a node port.
    let chosen = spec.ports().iter().rev().filter(|port| port.node_port() != 0);
    let mut by_port: BTreeMap<i64, i64> = chosen.map(|port| (port.port(), port.node_port())).collect();
    let mut errors = Errors::default();
    let list = Path::SPEC;
    let list = list.field("ports");
    for (at, mut port) in Service::edit(&mut *service).spec().ports().iter_mut().enumerate() {
        let mut number = if drops { 0 } else { port.view().node_port() };
        if wanted && number == 0 {
            let taken = |port: &i64| used.contains(port) || view.get(allocator::node_port(*port).as_bytes()).is_some();
            let full = || Status::internal("failed to allocate a nodePort: range is full");
            let shared = by_port.get(&port.view().port()).copied().filter(|_| change.old.is_none());
            number = shared.or_else(|| free_port(change, reserved, taken)).ok_or_else(full)?;
            by_port.insert(port.view().port(), number);
        }
        if keeps && !held.contains(&number) {
            check_port(change, reserved, number, &list.index(at).field("nodePort"), &mut errors);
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
fn health_check_port(change: &Change<'_>, service: &mut Object, reserved: &Reserved) -> Result<()> {
    if !needs_health_check(service) {
        return Ok(());
    }
    let port = |service: &Object| Service::of(service).spec().health_check_node_port();
    let held = change.old.filter(|old| needs_health_check(old)).map_or_default(port);
    let mut number = port(service);
    if number == 0 {
        number = held;
    }
    if number == 0 {
        let view = change.storage.view();
        let own = node_ports(Service::of(&*service));
        let taken = |port: &i64| own.contains(port) || view.get(allocator::node_port(*port).as_bytes()).is_some();
        number = free_port(change, reserved, taken).unwrap_or_default();
    }
    Service::edit(&mut *service).spec().health_check_node_port().set(number);
    let mut errors = Errors::default();
    if number != held {
        check_port(change, reserved, number, &Path::SPEC.field("healthCheckNodePort"), &mut errors);
    }
    change.refuse_invalid(service, &errors)
}

/// Ports a client chose must be in the range, and not reserved; 0 is none.
fn check_port(change: &Change<'_>, reserved: &Reserved, number: i64, path: &Path<'_>, errors: &mut Errors) {
    if number == 0 {
        return;
    }

    let range = &change.config.node_ports;
    if !u16::try_from(number).is_ok_and(|number| range.contains(&number)) {
        let (first, last) = (range.start(), range.end());
        let detail = format!("provided port is not in the valid range. The range of valid ports is {first}-{last}");
        errors.invalid(path, Value::text(number), detail);
    } else if let Some(user) = reserved.get(&number) {
        errors.invalid(path, Value::text(number), format!("provided port is used by {user}: choose another port"));
    }
}

fn free_port(change: &Change<'_>, reserved: &Reserved, taken: impl Fn(&i64) -> bool) -> Option<i64> {
    let ports = &change.config.node_ports;
    let range = u128::from(*ports.start())..u128::from(*ports.end()) + 1;
    let band = static_band(range.end.saturating_sub(range.start), 32, 128);
    let dynamic_start = range.start + band;
    let is_free = |port: &i64| !reserved.contains_key(port) && !taken(port);
    first_free(change, range, dynamic_start, |port| i64::try_from(port).ok().filter(is_free))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn static_bands_have_the_sizes_of_kubernetes() {
        assert_eq!([16, 32, 256, 4096, 1 << 64].map(|size| static_band(size, 16, 256)), [0, 16, 16, 256, 256]);
        assert_eq!([16, 2768, 8192].map(|size| static_band(size, 32, 128)), [0, 86, 128]);
    }
}

//! `Endpoints`: the legacy predecessor of EndpointSlice.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    value::Struct,
    view::{
        View as _,
        core::v1::{EndpointAddress, EndpointPort, Endpoints},
    },
};

use crate::groups::core::v1::pod_spec::check_choice;
use crate::strategy::{Deprecation, Kind};
use crate::table::{Cell, age_column, column, name_column};

/// Addresses that are shown before the rest is counted.
const SHOWN_MAX: usize = 3;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "endpoints",
    short_names: &["ep"],
    columns: &[name_column(), column("Endpoints", "The first addresses with their ports."), age_column()],
    cells,
    create_on_update: true,
    deprecation: Some(Deprecation::Text("v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice")),
    defaults,
    check,
    ..Kind::BASE.for_type(&types::CORE_V1_ENDPOINTS)
};

fn defaults(endpoints: &mut Struct) {
    for mut subset in Endpoints::edit(endpoints).subsets().iter_mut() {
        for mut port in subset.ports().iter_mut() {
            port.protocol().set_default("TCP");
        }
    }
}

fn cells(endpoints: &Object) -> Vec<Cell> {
    // Addresses times ports can be millions, so only those that are shown are written out.
    let (mut shown, mut count) = (Vec::<String>::new(), 0);
    for subset in Endpoints::of(endpoints).subsets() {
        let addresses = subset.addresses();
        let ports = subset.ports();
        count += addresses.len() * ports.len().max(1);
        for address in addresses {
            if shown.len() >= SHOWN_MAX {
                break;
            }
            let ip = address.ip();
            if ports.is_empty() {
                shown.push(ip.to_owned());
            }
            let bracketed = if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() };
            shown.extend(ports.iter().take(SHOWN_MAX).map(|port| format!("{bracketed}:{}", port.port())));
        }
    }
    vec![summarize(&shown, count).into()]
}

/// The first few of a list, and how many more there are.
pub(crate) fn shorten(all: &[String]) -> String {
    summarize(all, all.len())
}

/// The same for a list of `count` items, of which `first` has at least those that are shown.
fn summarize(first: &[String], count: usize) -> String {
    match count {
        0 => "<none>".to_owned(),
        count if count <= SHOWN_MAX => first.join(","),
        count => format!("{} + {} more...", first[..SHOWN_MAX].join(","), count - SHOWN_MAX),
    }
}

fn check(endpoints: &Object, errors: &mut Errors) {
    let root = Path::Root.field("subsets");
    for (path, subset) in root.items(Endpoints::of(endpoints).subsets()) {
        if subset.addresses().is_empty() && subset.not_ready_addresses().is_empty() {
            errors.required(&path, "must specify `addresses` or `notReadyAddresses`");
        }
        for (list, addresses) in
            [("addresses", subset.addresses()), ("notReadyAddresses", subset.not_ready_addresses())]
        {
            let path = path.field(list);
            for (path, address) in path.items(addresses) {
                check_address(address, &path, errors);
            }
        }
        let ports = subset.ports();
        for (path, port) in path.field("ports").items(ports) {
            check_port(port, ports.len() > 1, &path, errors);
        }
    }
}

fn check_address(address: EndpointAddress<'_>, path: &Path<'_>, errors: &mut Errors) {
    let (ip, host) = (address.ip(), address.hostname());
    let is_ip = ip.parse::<std::net::IpAddr>().is_ok();
    errors.check(&path.field("ip"), ip, names::ip);
    errors.check_unless_empty(&path.field("hostname"), host, names::dns1123_label);
    errors.check_if_set(&path.field("nodeName"), address.node_name(), names::dns1123_subdomain);
    // Kubernetes says once more that it is none.
    let special = if is_ip { names::endpoint_ip(ip) } else { vec!["must be a valid IP address".to_owned()] };
    errors.invalid_each(&path.field("ip"), ip, special);
}

fn check_port(port: EndpointPort<'_>, is_named: bool, path: &Path<'_>, errors: &mut Errors) {
    let (name, number) = (port.name(), port.port());
    if name.is_empty() && is_named {
        errors.required(&path.field("name"), "");
    } else if !name.is_empty() {
        errors.check(&path.field("name"), name, names::dns1123_label);
    }
    errors.check_port(&path.field("port"), number);
    check_choice(port.protocol(), &["SCTP", "TCP", "UDP"], &path.field("protocol"), errors);
    errors.check_if_set(&path.field("appProtocol"), port.app_protocol(), names::qualified_name);
}

#[cfg(test)]
mod tests {
    use apimachinery::codec::json::{self, Options};

    use super::*;

    #[test]
    fn a_row_counts_addresses_times_ports_without_writing_them_out() {
        let addresses = vec![r#"{"ip": "10.0.0.1"}"#; 40_000].join(",");
        let ports = vec![r#"{"port": 80}"#; 1000].join(",");
        let text = format!(r#"{{"subsets": [{{"addresses": [{addresses}], "ports": [{ports}]}}]}}"#);
        let endpoints = json::decode(KIND.ty, text.as_bytes(), Options::CHECKED).unwrap().object;
        let cells = KIND.table_row(&endpoints, jiff::Timestamp::UNIX_EPOCH).cells;
        assert_eq!(cells[1], Cell::Str("10.0.0.1:80,10.0.0.1:80,10.0.0.1:80 + 39999997 more...".to_owned()));
    }
}

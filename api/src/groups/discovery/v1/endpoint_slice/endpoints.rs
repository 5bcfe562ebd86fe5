//! Validation of endpoints: addresses, topology and hints.

use std::net::IpAddr;

use apimachinery::{
    names,
    validation::{Errors, Path},
    view::{
        List, View as _,
        discovery::v1::{Endpoint, EndpointHints},
    },
};

use crate::groups::networking::v1::ip_address::canonical_address;

const ENDPOINTS_MAX: usize = 1000;
const ADDRESSES_MAX: usize = 100;
const HINTS_MAX: usize = 8;

type NameRule = fn(&str) -> Vec<String>;

/// Where endpoints may be.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    /// Anywhere.
    Any,
    /// Not where every host finds itself or its neighbours: whoever writes a slice could lead others to what is open there only.
    Others,
}

pub(super) fn check(
    endpoints: List<'_, Endpoint<'_>>,
    family: &str,
    reach: Reach,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    if endpoints.len() > ENDPOINTS_MAX {
        errors.too_many(path, endpoints.len(), ENDPOINTS_MAX);
        return;
    }
    for (path, endpoint) in path.items(endpoints) {
        let addresses = endpoint.addresses();
        let list = path.field("addresses");
        if addresses.is_empty() {
            errors.required(&list, "must contain at least 1 address");
        } else if addresses.len() > ADDRESSES_MAX {
            errors.too_many(&list, addresses.len(), ADDRESSES_MAX);
        }
        for (index, address) in addresses.iter().enumerate() {
            match family {
                "IPv4" | "IPv6" => {
                    check_address(address, family, &list, index, errors);
                    if reach == Reach::Others && address.parse::<IpAddr>().is_ok() {
                        errors.check(&list.index(index), address, names::endpoint_ip);
                    }
                }
                "FQDN" => check_domain(address, &list.index(index), errors),
                _ => {}
            }
        }
        errors.check_if_set(&path.field("nodeName"), endpoint.node_name(), names::dns1123_subdomain);
        errors.check_if_set(&path.field("hostname"), endpoint.hostname(), names::dns1123_label);
        if let Some(hints) = endpoint.hints().present() {
            check_hints(hints, &path.field("hints"), errors);
        }
    }
}

fn check_address(address: &str, family: &str, list: &Path<'_>, index: usize, errors: &mut Errors) {
    match address.parse::<IpAddr>() {
        Ok(parsed) if parsed.is_ipv4() != (family == "IPv4") => {
            errors.invalid(list, address, format!("must be an {family} address"));
        }
        _ => errors.invalid_each(&list.index(index), address, canonical_address(address)),
    }
}

fn check_domain(name: &str, path: &Path<'_>, errors: &mut Errors) {
    if name.is_empty() {
        return errors.required(path, "");
    }
    let name = name.trim_suffix('.');
    let problems = names::dns1123_subdomain(name);
    if !problems.is_empty() {
        return errors.invalid(path, name, problems.join(","));
    }
    if !name.contains('.') {
        return errors.invalid(path, name, "should be a domain with at least two segments separated by dots");
    }
    for label in name.split('.') {
        errors.check(path, label, names::dns1123_label);
    }
}

fn check_hints(hints: EndpointHints<'_>, path: &Path<'_>, errors: &mut Errors) {
    let lists: [(_, _, NameRule); 2] = [
        ("forZones", hints.for_zones(), names::label_value),
        ("forNodes", List::like(hints.for_nodes()), names::dns1123_subdomain),
    ];
    for (field, hints, rule) in lists {
        let path = path.field(field);
        if hints.len() > HINTS_MAX {
            errors.too_many(&path, hints.len(), HINTS_MAX);
            return;
        }
        for (index, hint) in hints.iter().enumerate() {
            let name = hint.name();
            let path = path.index(index);
            if hints.iter().take(index).any(|before| before.name() == name) {
                errors.duplicate(&path.field("name"), name);
            }
            errors.invalid_each(&path.field("name"), name, rule(name));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::groups::discovery::v1::endpoint_slice::KIND;
    use crate::groups::kinds::testing::{check_all, errors};

    #[test]
    fn addresses_are_of_the_family_and_can_be_reached() {
        let loopback = "may not be in the loopback range (127.0.0.0/8, ::1/128)";
        check_all(&[
            (
                &KIND,
                "addressType: IPv4\nendpoints: [{addresses: [10.0.0.1, 127.0.0.1, 'fd00::1', 010.0.0.1]}]",
                &[
                    &format!("endpoints[0].addresses[1]: Invalid value: \"127.0.0.1\": {loopback}"),
                    "endpoints[0].addresses: Invalid value: \"fd00::1\": must be an IPv4 address",
                    "endpoints[0].addresses[3]: Invalid value: \"010.0.0.1\": must not have leading 0s",
                ],
            ),
            (
                &KIND,
                "addressType: IPv6\nendpoints: [{addresses: ['fd00::1', 'FD00::1', '::ffff:10.0.0.1']}]",
                &[
                    "endpoints[0].addresses[1]: Invalid value: \"FD00::1\": must be in canonical form (\"fd00::1\")",
                    "endpoints[0].addresses[2]: Invalid value: \"::ffff:10.0.0.1\": must not be an IPv4-mapped IPv6 address",
                ],
            ),
            (
                &KIND,
                "addressType: FQDN\nendpoints: [{addresses: [a.b., a, '']}]",
                &[
                    "endpoints[0].addresses[1]: Invalid value: \"a\": should be a domain with at least two segments separated by dots",
                    "endpoints[0].addresses[2]: Required value",
                ],
            ),
        ]);
    }

    #[test]
    fn a_master_may_be_alone_on_its_host() {
        let slice = |labels: &str| {
            format!("metadata: {{labels: {labels}}}\naddressType: IPv4\nendpoints: [{{addresses: [127.0.0.1]}}]")
        };
        assert!(errors(&KIND, &slice("{kubernetes.io/service-name: kubernetes}")).is_empty());
        assert_eq!(errors(&KIND, &slice("{kubernetes.io/service-name: web}")).len(), 1);
    }

    #[test]
    fn names_are_checked_where_they_are_given() {
        let told =
            |part: &str| errors(&KIND, &format!("addressType: IPv4\nendpoints: [{{addresses: [10.0.0.1], {part}}}]"));
        for (part, field) in [
            ("nodeName: ''", "nodeName"),
            ("hostname: a.b", "hostname"),
            ("hints: {forZones: [{name: a b}]}", "hints.forZones[0].name"),
            ("hints: {forNodes: [{name: a}, {name: a}]}", "hints.forNodes[1].name"),
            ("hints: {forZones: [{}, {}, {}, {}, {}, {}, {}, {}, {}]}", "hints.forZones"),
        ] {
            let told = told(part);
            assert!(told.len() == 1 && told[0].starts_with(&format!("endpoints[0].{field}: ")), "{part}: {told:?}");
        }
        assert!(told("hints: {forZones: [{name: a}], forNodes: [{name: a}]}").is_empty());
    }
}

//! A Service's `clusterIP`, `clusterIPs` and IP families.

use crate::meta::shown;
use crate::names;
use crate::object::Object;
use crate::strategy::copy_field;
use crate::validation::{Errors, Path};
use crate::value::{Node, Struct};

const FAMILIES: [&str; 2] = ["IPv4", "IPv6"];
const POLICIES: [&str; 3] = ["PreferDualStack", "RequireDualStack", "SingleStack"];

/// Brings the fields in line with each other, and keeps of `old` what a client leaves out.
pub(super) fn align(spec: &mut Struct, old: Option<&Struct>) {
    let one = spec.str_at("clusterIP").to_owned();
    let before = old.map_or("", |old| old.str_at("clusterIP"));
    let is_untouched =
        !spec.has("clusterIPs") || old.is_some_and(|old| spec.get("clusterIPs") == old.get("clusterIPs"));
    if !one.is_empty() && one != before {
        // A client that changes only the older field means both.
        if is_untouched {
            spec.set("clusterIPs", vec![one]);
        }
        return;
    }
    let Some(old) = old else { return };
    for field in ["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy"] {
        if spec.get(field).is_none_or(|value| field == "clusterIP" && value.is_zero()) {
            copy_field(spec, old, field);
        }
    }
}

/// Everything wrong with the addresses that a Service asks for, whatever the cluster has.
pub fn check_addresses(service: &Object, errors: &mut Errors) {
    let path = Path::Root.field("spec");
    let list = path.field("clusterIPs");
    let all = || shown(service.at("spec.clusterIPs"));
    let one = service.str_at("spec.clusterIP");
    let addresses: Vec<&str> = service.body.items_at("spec.clusterIPs").iter().filter_map(Node::as_str).collect();
    if addresses.first().is_some_and(|first| *first != one) {
        let detail = if one.is_empty() {
            "must be empty when `clusterIP` is not specified"
        } else {
            "first value must match `clusterIP`"
        };
        errors.invalid(&list, all(), detail);
    }
    check_families(service, &path, errors);
    let before = errors.len();
    for (index, address) in addresses.iter().enumerate() {
        match (index, *address) {
            (0, "None") if addresses.len() == 1 => {}
            (0, "None") => errors.invalid(&list, all(), "'None' must be the first and only value"),
            _ => errors.invalid_each(&list.index(index), address, names::ip(address)),
        }
    }
    let are_readable = errors.len() == before;
    if addresses.len() > 2 {
        errors.invalid(&list, all(), "may only hold up to 2 values");
    }
    if !are_readable {
        return;
    }
    if addresses.len() == 2 && family(addresses[0]) == family(addresses[1]) {
        errors.invalid(&list, all(), "may specify no more than one IP for each IP family");
    }
    let families = service.body.items_at("spec.ipFamilies").iter().filter_map(Node::as_str);
    if one != "None" && errors.is_empty() {
        for (index, (address, wanted)) in
            addresses.iter().zip(families).enumerate().filter(|(_, (a, f))| family(a) != *f)
        {
            let detail = format!("expected an {wanted} value as indicated by `ipFamilies[{index}]`");
            errors.invalid(&list.index(index), *address, detail);
        }
    }
}

fn family(address: &str) -> &'static str {
    FAMILIES[usize::from(address.contains(':'))]
}

fn check_families(service: &Object, path: &Path<'_>, errors: &mut Errors) {
    let list = path.field("ipFamilies");
    let families: Vec<&str> = service.body.items_at("spec.ipFamilies").iter().filter_map(Node::as_str).collect();
    for (index, family) in families.iter().enumerate() {
        if !FAMILIES.contains(family) {
            errors.not_supported(&list.index(index), *family, &FAMILIES);
        }
        if families[..index].contains(family) {
            errors.duplicate(&list.index(index), *family);
        }
    }
    if let Some(policy) = service.at("spec.ipFamilyPolicy").and_then(Node::as_str).filter(|one| !POLICIES.contains(one))
    {
        errors.not_supported(&path.field("ipFamilyPolicy"), policy, &POLICIES);
    }
}

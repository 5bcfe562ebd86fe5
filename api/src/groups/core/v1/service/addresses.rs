//! A Service's `clusterIP`, `clusterIPs` and IP families.

use apimachinery::{
    names,
    object::Object,
    validation::{Errors, Path},
    view::{
        View as _,
        core::v1::{Service, ServiceSpec, ServiceSpecMut},
    },
};

const FAMILIES: [&str; 2] = ["IPv4", "IPv6"];
const POLICIES: [&str; 3] = ["PreferDualStack", "RequireDualStack", "SingleStack"];

/// Brings the fields in line with each other, and keeps of `old` what a client leaves out.
pub(super) fn align(spec: &mut ServiceSpecMut<'_>, old: Option<ServiceSpec<'_>>) {
    let one = spec.view().cluster_ip().to_owned();
    let before = old.map_or("", |old| old.cluster_ip());
    let all = spec.view().cluster_ips();
    let is_untouched = !all.is_set() || old.is_some_and(|old| all == old.cluster_ips());
    if !one.is_empty() && one != before {
        // A client that changes only the older field means both.
        if is_untouched {
            spec.cluster_ips().set(vec![one]);
        }
        return;
    }
    let Some(old) = old else { return };
    match before {
        "" => spec.cluster_ip().unset(),
        before => spec.cluster_ip().set(before),
    }
    if let Some(addresses) = old.cluster_ips().as_node() {
        spec.cluster_ips().set_default(addresses.clone());
    }
    if let Some(families) = old.ip_families().as_node() {
        spec.ip_families().set_default(families.clone());
    }
    if let Some(policy) = old.ip_family_policy() {
        spec.ip_family_policy().set_default(policy);
    }
}

/// Everything wrong with the addresses that a Service asks for, whatever the cluster has.
pub fn check_addresses(service: &Object, errors: &mut Errors) {
    let spec = Service::of(service).spec();
    let path = Path::SPEC;
    let list = path.field("clusterIPs");
    let all = || spec.cluster_ips().shown();
    let one = spec.cluster_ip();
    let addresses = spec.cluster_ips().to_vec();
    if addresses.first().is_some_and(|first| *first != one) {
        let detail = if one.is_empty() {
            "must be empty when `clusterIP` is not specified"
        } else {
            "first value must match `clusterIP`"
        };
        errors.invalid(&list, all(), detail);
    }
    check_families(spec, &path, errors);
    let before = errors.len();
    for (index, address) in addresses.iter().enumerate() {
        match (index, *address) {
            (0, "None") if addresses.len() == 1 => {}
            (0, "None") => errors.invalid(&list, all(), "'None' must be the first and only value"),
            _ => errors.check(&list.index(index), address, names::ip),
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
    let families = spec.ip_families().iter();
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

fn check_families(spec: ServiceSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let list = path.field("ipFamilies");
    let families = spec.ip_families().to_vec();
    for (index, family) in families.iter().enumerate() {
        errors.check_one_of(&list.index(index), *family, &FAMILIES);
        if families[..index].contains(family) {
            errors.duplicate(&list.index(index), *family);
        }
    }
    errors.check_one_of(&path.field("ipFamilyPolicy"), spec.ip_family_policy(), &POLICIES);
}

//! Chooses a Service's IP families from its request and the cluster's service CIDRs.

use std::net::IpAddr;

use apimachinery::{
    Object,
    cidr::Cidr,
    validation::{Errors, Path},
    view::{
        List, View as _,
        core::v1::{Service, ServiceSpec},
    },
};

const TWO_FAMILIES: &str = "must be 'RequireDualStack' or 'PreferDualStack' when multiple IP families are specified";

/// The name of a range's family.
pub(super) fn name(range: &Cidr) -> &'static str {
    if range.is_ipv4() { "IPv4" } else { "IPv6" }
}

fn spec_of(service: &Object) -> ServiceSpec<'_> {
    Service::of(service).spec()
}

fn policy_of(service: &Object) -> &str {
    spec_of(service).ip_family_policy().unwrap_or_default()
}

/// Whether an update leaves this list as it was, and makes the Service single-stack: then the second entry is dropped.
pub(super) fn is_reduced<'a>(
    service: &'a Object,
    old: Option<&'a Object>,
    list: fn(ServiceSpec<'a>) -> List<'a, &'a str>,
) -> bool {
    let is_single = |service: &Object| policy_of(service) == "SingleStack";
    old.is_some_and(|old| is_single(service) && !is_single(old) && list(spec_of(service)) == list(spec_of(old)))
}

/// A Service gives up its second family only by its policy.
fn check_release(service: &Object, old: &Object) -> Errors {
    let mut errors = Errors::default();
    let policy = policy_of(service);
    for (before, now, what) in [
        (spec_of(old).cluster_ips(), spec_of(service).cluster_ips(), "cluster IP"),
        (spec_of(old).ip_families(), spec_of(service).ip_families(), "IP family"),
    ] {
        if policy != "SingleStack" && (before.len(), now.len()) == (2, 1) {
            let detail = format!("must be 'SingleStack' to release the secondary {what}");
            errors.invalid(&Path::SPEC.field("ipFamilyPolicy"), policy, detail);
        }
    }
    errors
}

/// Whether any family will do, since the cluster gives the Service neither an address nor endpoints.
pub(super) fn are_free(service: &Object) -> bool {
    let spec = spec_of(service);
    spec.cluster_ip() == "None" && spec.selector().is_empty()
}

/// Gives such a Service both families, unless it wants one: whoever writes its endpoints may have addresses of either.
pub(super) fn fill(service: &mut Object, old: Option<&Object>, ranges: &[Cidr]) -> Errors {
    Service::edit(&mut *service).spec().ip_family_policy().set_default("RequireDualStack");
    let mut families = spec_of(service).ip_families().to_strings();
    if is_reduced(service, old, ServiceSpec::ip_families) {
        families.truncate(1);
    }
    let mut errors = old.map_or_default(|old| check_release(service, old));
    if families.len() > 1 && policy_of(service) == "SingleStack" {
        errors.invalid(&Path::SPEC.field("ipFamilyPolicy"), "SingleStack", TWO_FAMILIES);
    }
    if families.is_empty() {
        families.push(ranges.first().map_or("IPv4", name).to_owned());
    }
    if families.len() == 1 && policy_of(service) != "SingleStack" {
        families.push(if families[0] == "IPv4" { "IPv6" } else { "IPv4" }.to_owned());
    }
    Service::edit(service).spec().ip_families().set(families);
    errors
}

/// The ranges a Service gets addresses from, in its own order of families.
pub(super) fn choose(service: &Object, old: Option<&Object>, ranges: &[Cidr]) -> Result<Vec<Cidr>, Errors> {
    let spec = spec_of(service);
    let mut asked = spec.ip_families().to_vec();
    if let Some(errors) = old.map(|old| check_release(service, old)).filter(|errors| !errors.is_empty()) {
        return Err(errors);
    }
    if is_reduced(service, old, ServiceSpec::ip_families) {
        asked.truncate(1);
    }
    let is_reduced = is_reduced(service, old, ServiceSpec::cluster_ips);
    let mut chosen: Vec<Cidr> = Vec::new();
    for asked in &asked {
        chosen.extend(ranges.iter().find(|range| name(range) == *asked));
    }
    // An address that was given without its family implies it.
    let given = spec.cluster_ips().iter().take(if is_reduced { 1 } else { 2 }).skip(asked.len());
    for address in given.filter_map(|address| address.parse::<IpAddr>().ok()) {
        chosen.extend(ranges.iter().find(|range| range.is_ipv4() == address.is_ipv4()));
    }
    chosen.dedup();
    let both = match policy_of(service) {
        // A Service from before the cluster had a second range stays as it is through unrelated updates.
        policy @ "PreferDualStack" => {
            !old.is_some_and(|old| policy_of(old) == policy && spec_of(old).ip_families() == spec.ip_families())
        }
        policy => policy == "RequireDualStack",
    };
    for range in ranges {
        let another = chosen.iter().all(|own| own.is_ipv4() != range.is_ipv4());
        if chosen.is_empty() || (both && another) {
            chosen.push(*range);
        }
    }
    let addresses = if is_reduced { 1 } else { spec.cluster_ips().len() };
    let errors = check(service, &asked, addresses, &chosen);
    if errors.is_empty() { Ok(chosen) } else { Err(errors) }
}

/// What is wrong with the families that were asked for, given the ranges there are for the Service.
fn check(service: &Object, asked: &[&str], addresses: usize, chosen: &[Cidr]) -> Errors {
    let mut errors = Errors::default();
    let spec = Path::SPEC;
    let policy_path = spec.field("ipFamilyPolicy");
    match policy_of(service) {
        "" | "SingleStack" if asked.len() > 1 => {
            errors.invalid(&policy_path, "SingleStack", TWO_FAMILIES);
            return errors;
        }
        "" | "SingleStack" if addresses > 1 => {
            let detail = "must be 'RequireDualStack' or 'PreferDualStack' when multiple cluster IPs are specified";
            errors.invalid(&policy_path, "SingleStack", detail);
        }
        policy @ "RequireDualStack" if chosen.len() < 2 => {
            errors.invalid(&policy_path, policy, "this cluster is not configured for dual-stack services");
        }
        _ => {}
    }
    for (at, family) in asked.iter().enumerate() {
        let path = spec.field("ipFamilies");
        if chosen.iter().all(|range| name(range) != *family) {
            errors.invalid(&path.index(at), *family, "not configured on this cluster");
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(policy: &str, families: &[&str]) -> Object {
        let mut service = Object::of("v1", "Service").unwrap();
        service.set("spec.ipFamilyPolicy", policy);
        service.set("spec.ipFamilies", families.to_vec());
        service
    }

    #[test]
    fn a_service_has_the_families_it_asks_for() {
        let ranges: Vec<Cidr> = ["10.96.0.0/12", "fd00::/108"].iter().map(|range| range.parse().unwrap()).collect();
        for (policy, asked, want) in [
            ("", &[][..], &["IPv4"][..]),
            ("SingleStack", &["IPv6"], &["IPv6"]),
            ("PreferDualStack", &["IPv6"], &["IPv6", "IPv4"]),
            ("RequireDualStack", &[], &["IPv4", "IPv6"]),
        ] {
            let chosen = choose(&service(policy, asked), None, &ranges).unwrap();
            assert_eq!(chosen.iter().map(name).collect::<Vec<_>>(), want, "{policy} {asked:?}");
        }
        let mut pinned = service("", &[]);
        pinned.set("spec.clusterIPs", vec!["fd00::7"]);
        assert_eq!(choose(&pinned, None, &ranges), Ok(vec![ranges[1]]), "an address implies its family");
        let earlier = service("PreferDualStack", &["IPv4"]);
        assert_eq!(choose(&earlier, Some(&earlier), &ranges), Ok(vec![ranges[0]]), "an update adds no family");
        let both = ["IPv6", "IPv4"];
        assert_eq!(choose(&service("SingleStack", &both), None, &ranges).unwrap_err().len(), 1);
        let mut free = service("PreferDualStack", &["IPv6"]);
        assert!(fill(&mut free, None, &ranges[..1]).is_empty());
        assert_eq!(fill(&mut service("SingleStack", &both), None, &ranges).len(), 1);
        assert_eq!(free.str_at("spec.ipFamilies.1"), "IPv4", "whatever the cluster has");
        let mut old = service("PreferDualStack", &both);
        old.set("spec.clusterIPs", vec!["fd00::2", "10.96.0.2"]);
        assert!(
            choose(&service("PreferDualStack", &["IPv6"]), Some(&old), &ranges).is_err(),
            "only the policy releases"
        );
        let mut reduced = service("SingleStack", &both);
        reduced.set("spec.clusterIPs", vec!["fd00::2", "10.96.0.2"]);
        assert_eq!(choose(&reduced, Some(&old), &ranges), Ok(vec![ranges[1]]), "the first stays");
        reduced.set("spec.ipFamilies", vec!["IPv6"]);
        assert_eq!(choose(&reduced, Some(&old), &ranges), Ok(vec![ranges[1]]), "the address follows the family");
        assert_eq!(choose(&reduced, None, &ranges).unwrap_err().len(), 1, "one family has one address");
        assert_eq!(choose(&service("PreferDualStack", &both), None, &ranges[..1]).unwrap_err().len(), 1);
    }
}

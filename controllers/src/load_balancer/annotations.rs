//! The annotations that Services have for other load balancers.

use apimachinery::facts::service::{SOURCE_RANGES_ANNOTATION, source_ranges};
use k8s_openapi::api::core::v1::Service;

use super::Outcome;

/// Asks for addresses as `loadBalancerIP` does, but for one of each family.
pub(super) const ANNOTATION: &str = "kontiki.io/load-balancer-ips";
/// MetalLB's annotations that ask for addresses, with its present and its former prefix.
pub(super) const METALLB_ADDRESSES: [&str; 2] = ["metallb.io/loadBalancerIPs", "metallb.universe.tf/loadBalancerIPs"];
/// MetalLB's annotations whose equal values let Services share an address.
pub(super) const METALLB_SHARING: [&str; 2] = ["metallb.io/allow-shared-ip", "metallb.universe.tf/allow-shared-ip"];
/// A message names at most this many annotations.
const NAMED_MAX: usize = 6;
/// The annotations that keep a cloud's load balancer private, each with the value that does so; `None` is any but `false`.
const INTERNAL: [(&str, Option<&str>); 15] = [
    ("cloud.google.com/load-balancer-type", Some("internal")),
    ("load-balancer.hetzner.cloud/disable-public-network", None),
    ("networking.gke.io/load-balancer-type", Some("internal")),
    ("oci-network-load-balancer.oraclecloud.com/internal", None),
    ("service.beta.kubernetes.io/alibaba-cloud-loadbalancer-address-type", Some("intranet")),
    ("service.beta.kubernetes.io/aws-load-balancer-internal", None),
    ("service.beta.kubernetes.io/aws-load-balancer-scheme", Some("internal")),
    ("service.beta.kubernetes.io/azure-load-balancer-internal", None),
    ("service.beta.kubernetes.io/cce-load-balancer-internal-vpc", None),
    ("service.beta.kubernetes.io/do-loadbalancer-network", Some("internal")),
    ("service.beta.kubernetes.io/oci-load-balancer-internal", None),
    ("service.beta.kubernetes.io/openstack-internal-load-balancer", None),
    ("service.beta.kubernetes.io/scw-loadbalancer-private", None),
    ("service.kubernetes.io/ibm-load-balancer-cloud-provider-ip-type", Some("private")),
    ("service.kubernetes.io/qcloud-loadbalancer-internal-subnetid", None),
];

/// The outcome for a Service that asks a cloud for a private address, unless it names its clients. No address is private here.
pub(super) fn withheld(service: &Service) -> Option<Outcome> {
    let annotations = service.metadata.annotations.as_ref()?;
    let (name, _) = annotations.iter().find(|(name, value)| is_internal(name, value))?;

    let field = service.spec.iter().flat_map(|spec| spec.load_balancer_source_ranges.iter().flatten());
    let annotation = annotations.get(SOURCE_RANGES_ANNOTATION).map(String::as_str);
    if !source_ranges(field.map(String::as_str), annotation).is_empty() {
        return None;
    }

    let message = format!(
        "{name} asks for a private address, but everybody who can reach an address is served: name the clients in \
         spec.loadBalancerSourceRanges, or remove the annotation"
    );
    Some(Outcome::pending("NoSourceRanges", message))
}

/// Whether the built-in load balancer is responsible for a Service, and denies it an address for being internal.
pub fn is_withheld(service: &Service) -> bool {
    client::load_balancer::condition(service).is_some() && withheld(service).is_some()
}

/// A sentence for each annotation that has no effect here.
pub(super) fn not_honoured(service: &Service) -> Vec<String> {
    let all = || service.metadata.annotations.iter().flatten();
    let asks = service.spec.as_ref().is_some_and(|spec| spec.load_balancer_ip.is_some())
        || all().any(|(name, _)| name == ANNOTATION || METALLB_ADDRESSES.contains(&name.as_str()));
    let metallb = all().filter_map(|(name, _)| Some((name, of_metallb(name, asks)?)));
    metallb.take(NAMED_MAX).map(|(name, fix)| format!("{name} is not honoured: {fix}")).collect()
}

fn is_internal(name: &str, value: &str) -> bool {
    let is = |word: &str| value.eq_ignore_ascii_case(word);
    INTERNAL.iter().any(|(known, private)| *known == name && private.map_or(!is("false") && !is(""), is))
}

fn of_metallb(name: &str, asks_for_address: bool) -> Option<&'static str> {
    match name.strip_prefix("metallb.io/").or_else(|| name.strip_prefix("metallb.universe.tf/"))? {
        "allow-shared-ip" if !asks_for_address => Some("ask for the shared address with metallb.io/loadBalancerIPs"),
        // The last is what MetalLB has noted itself.
        "loadBalancerIPs" | "allow-shared-ip" | "ip-allocated-from-pool" => None,
        "address-pool" => Some("pools have no names here, so ask for an address with metallb.io/loadBalancerIPs"),
        _ => Some("remove it"),
    }
}

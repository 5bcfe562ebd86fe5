//! What the load balancer's controller tells the agents in the status of a Service.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{LoadBalancerIngress, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

/// The type of the condition that every Service of the built-in load balancer has. It is false while the Service is pending.
pub const CONDITION: &str = "kontiki.io/LoadBalancer";
/// The condition's reason when the Service has addresses of its own, which one node announces.
pub const POOL_ADDRESS: &str = "PoolAddress";
/// The condition's reason when the Service has ports at the nodes' own addresses.
pub const NODE_ADDRESSES: &str = "NodeAddresses";
/// A node with this label gets no traffic from load balancers.
pub const EXCLUDE_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// The Service's [`CONDITION`].
pub fn condition(service: &Service) -> Option<&Condition> {
    service.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == CONDITION)
}

/// The reason of the Service's [`CONDITION`]; empty if it has none.
pub fn reason(service: &Service) -> &str {
    condition(service).map_or("", |condition| &condition.reason)
}

/// The entries of `status.loadBalancer.ingress`.
pub fn ingress(service: &Service) -> &[LoadBalancerIngress] {
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    balancer.and_then(|balancer| balancer.ingress.as_deref()).unwrap_or_default()
}

/// The IP addresses in `status.loadBalancer.ingress`.
pub fn addresses(service: &Service) -> Vec<IpAddr> {
    ingress(service).iter().filter_map(|ingress| ingress.ip.as_deref()?.parse().ok()).collect()
}

/// The protocols and ports that a Service with [`NODE_ADDRESSES`] has been given. They are in the first entry of its status.
pub fn granted_ports(service: &Service) -> Vec<(&str, i32)> {
    let ports = ingress(service).first().and_then(|ingress| ingress.ports.as_deref()).unwrap_or_default();
    ports.iter().map(|port| (port.protocol.as_str(), port.port)).collect()
}

/// Whether the Service has the IP family of `address`.
pub fn has_family_of(service: &Service, address: IpAddr) -> bool {
    families(service).contains(&family(address))
}

/// The Service's IP families, the primary one first.
pub fn families(service: &Service) -> Vec<&str> {
    match service.spec.as_ref().and_then(|spec| spec.ip_families.as_ref()) {
        Some(families) if !families.is_empty() => families.iter().map(String::as_str).collect(),
        Some(_) | None => vec!["IPv4"],
    }
}

/// `IPv4` or `IPv6`.
pub fn family(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "IPv4" } else { "IPv6" }
}

/// Whether the Service has `externalTrafficPolicy: Local`.
pub fn is_local(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| spec.external_traffic_policy.as_deref() == Some("Local"))
}

//! Warnings for Services.

use apimachinery::{
    object::Object,
    validation::Path,
    view::{
        View as _,
        core::v1::{Service, ServiceSpec},
    },
};

use crate::warnings::Warnings;

const OLD_TOPOLOGY: &str = "service.kubernetes.io/topology-aware-hints";

pub(super) fn warnings(service: &Object, warnings: &mut Warnings) {
    if service.annotation(OLD_TOPOLOGY).is_some() {
        let present = "service.kubernetes.io/topology-mode";
        warnings.say(format!("annotation {OLD_TOPOLOGY} is deprecated, please use {present} instead"));
    }
    let spec = Service::of(service).spec();
    ignored(spec, warnings);
    if !spec.external_ips().is_empty() && spec.cluster_ip() != "None" && spec.type_() != "ExternalName" {
        warnings.say("spec.externalIPs is deprecated and may no longer be implemented in some clusters");
    }
    if spec.traffic_distribution() == Some("PreferClose") {
        warnings.say("spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\"");
    }
    let path = Path::SPEC;
    for (list, addresses) in [("clusterIPs", spec.cluster_ips()), ("externalIPs", spec.external_ips())] {
        for (path, address) in path.field(list).items(addresses) {
            warnings.ip(address, &path);
        }
    }
    warnings.ip(spec.load_balancer_ip(), &path.field("loadBalancerIP"));
    for (path, range) in path.field("loadBalancerSourceRanges").items(spec.load_balancer_source_ranges()) {
        warnings.cidr(range, &path);
    }
}

/// Fields that mean nothing for a Service of this type.
fn ignored(spec: ServiceSpec<'_>, warnings: &mut Warnings) {
    let external = spec.type_() == "ExternalName";
    let headless = spec.type_() == "ClusterIP" && spec.cluster_ip() == "None";
    let reached = !spec.external_ips().is_empty();
    for (found, text) in [
        (headless && !spec.load_balancer_ip().is_empty(), "spec.loadBalancerIP is ignored for headless services"),
        (headless && reached, "spec.externalIPs is ignored for headless services"),
        (headless && spec.session_affinity() == "ClientIP", "spec.SessionAffinity is ignored for headless services"),
        (external && reached, "spec.externalIPs is ignored when spec.type is \"ExternalName\""),
        (
            !external && !spec.external_name().is_empty(),
            "spec.externalName is ignored when spec.type is not \"ExternalName\"",
        ),
    ] {
        if found {
            warnings.say(text);
        }
    }
}

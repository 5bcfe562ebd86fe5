//! Warnings for Services.

use crate::object::Object;
use crate::validation::Path;
use crate::value::{Node, Struct};
use crate::warnings::Warnings;

const OLD_TOPOLOGY: &str = "service.kubernetes.io/topology-aware-hints";

pub(super) fn warnings(service: &Object, warnings: &mut Warnings) {
    if service.annotation(OLD_TOPOLOGY).is_some() {
        let present = "service.kubernetes.io/topology-mode";
        warnings.say(format!("annotation {OLD_TOPOLOGY} is deprecated, please use {present} instead"));
    }
    let Some(spec) = service.at("spec").and_then(Node::as_struct) else { return };
    ignored(spec, warnings);
    let path = Path::Root.field("spec");
    for list in ["clusterIPs", "externalIPs"] {
        for (index, address) in spec.items_at(list).iter().filter_map(Node::as_str).enumerate() {
            warnings.ip(address, &path.field(list).index(index));
        }
    }
    warnings.ip(spec.str_at("loadBalancerIP"), &path.field("loadBalancerIP"));
    for (index, range) in spec.items_at("loadBalancerSourceRanges").iter().filter_map(Node::as_str).enumerate() {
        warnings.cidr(range, &path.field("loadBalancerSourceRanges").index(index));
    }
}

/// Fields that mean nothing for a Service of this type.
fn ignored(spec: &Struct, warnings: &mut Warnings) {
    let external = spec.str_at("type") == "ExternalName";
    let headless = spec.str_at("type") == "ClusterIP" && spec.str_at("clusterIP") == "None";
    let reached = !spec.items_at("externalIPs").is_empty();
    for (found, text) in [
        (headless && !spec.str_at("loadBalancerIP").is_empty(), "spec.loadBalancerIP is ignored for headless services"),
        (headless && reached, "spec.externalIPs is ignored for headless services"),
        (
            headless && spec.str_at("sessionAffinity") == "ClientIP",
            "spec.SessionAffinity is ignored for headless services",
        ),
        (external && reached, "spec.externalIPs is ignored when spec.type is \"ExternalName\""),
        (
            !external && !spec.str_at("externalName").is_empty(),
            "spec.externalName is ignored when spec.type is not \"ExternalName\"",
        ),
    ] {
        if found {
            warnings.say(text);
        }
    }
}

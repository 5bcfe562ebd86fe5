//! Warns of settings for cluster DNS that would have no effect. Kubernetes has no such plugin.

use api::{Node, Object};
use corefile::{CONFIG_MAP, Config, NAMESPACE};

use super::{Change, Operation};

pub(super) fn warn(change: &Change<'_>, object: &Object) {
    if change.namespace != NAMESPACE {
        return;
    }
    match change.options.is_dns_disabled {
        false if change.is("", "configmaps") => config_map(change, object),
        true if change.is("", "services") && change.operation == Operation::Create => service(change, object),
        _ => {}
    }
}

fn config_map(change: &Change<'_>, map: &Object) {
    if change.old.is_some_and(|old| ["data", "binaryData"].iter().all(|path| old.at(path) == map.at(path))) {
        return;
    }
    let entries = |path| map.at(path).and_then(Node::as_map).into_iter().flat_map(|entries| entries.iter());
    if map.name() == CONFIG_MAP {
        let (_, warnings) = Config::parse(entries("data").map(|(key, text)| (key, text.as_str().unwrap_or_default())));
        warnings.into_iter().for_each(|warning| change.warnings.add(warning));
        if entries("binaryData").next().is_some() {
            change.warnings.add("binaryData is ignored: move its entries to data");
        }
    } else if map.name() == "coredns" && entries("data").any(|(key, _)| key == "Corefile") {
        change.warnings.add(format!(
            "cluster DNS is built in and reads no Corefile: put your rules in the ConfigMap {CONFIG_MAP}, or make room for \
             CoreDNS with --disable coredns"
        ));
    }
}

/// CoreDNS' chart takes any address unless it is told one.
fn service(change: &Change<'_>, service: &Object) {
    let Some(usual) = change.config.service_cidrs.first().and_then(|range| range.nth(10)) else { return };
    let has_port = service.body.items_at("spec.ports").iter().any(|port| port.i64_at("port") == Some(53));
    let is_for_dns = has_port && matches!(service.name(), "kube-dns" | "coredns");
    if is_for_dns && service.str_at("spec.clusterIP") != usual.to_string() {
        let who = if service.name() == "kube-dns" { "pods that run already" } else { "pods" };
        change.warnings.add(format!(
            "{who} send their queries to {usual}, unless the agents have --cluster-dns: create this Service with that address \
             (service.clusterIP in CoreDNS' chart)"
        ));
    }
}

//! Warns of settings for cluster DNS that would have no effect. Kubernetes has no such plugin.

use apimachinery::{
    Object,
    view::{
        View as _,
        core::v1::{ConfigMap, Service},
    },
};
use corefile::{CONFIG_MAP, Config, NAMESPACE};

use super::Change;

pub(super) fn warn(change: &Change<'_>, object: &Object) {
    if change.namespace != NAMESPACE {
        return;
    }
    match change.config.admission.is_dns_disabled {
        false if change.is("", "configmaps") => config_map(change, ConfigMap::of(object)),
        true if change.creates("", "services") => service(change, object),
        _ => {}
    }
}

fn config_map(change: &Change<'_>, map: ConfigMap<'_>) {
    if change
        .old
        .map(ConfigMap::of)
        .is_some_and(|old| old.data() == map.data() && old.binary_data() == map.binary_data())
    {
        return;
    }
    let name = map.metadata().name();
    if name == CONFIG_MAP {
        let (_, warnings) = Config::parse(map.data().iter());
        warnings.into_iter().for_each(|warning| change.warnings.add(warning));
        if !map.binary_data().is_empty() {
            change.warnings.add("binaryData is ignored: move its entries to data");
        }
    } else if name == "coredns" && map.data().contains_key("Corefile") {
        change.warnings.add(format!(
            "cluster DNS is built in and reads no Corefile: put your rules in the ConfigMap {CONFIG_MAP}, or make room for \
             CoreDNS with --disable coredns"
        ));
    }
}

/// CoreDNS' chart takes any address unless it is told one.
fn service(change: &Change<'_>, service: &Object) {
    let Some(usual) = change.config.service_cidrs.first().and_then(|range| range.nth(10)) else { return };
    let spec = Service::of(service).spec();
    let has_port = spec.ports().iter().any(|port| port.port() == 53);
    let is_for_dns = has_port && matches!(service.name(), "kube-dns" | "coredns");
    if is_for_dns && spec.cluster_ip() != usual.to_string() {
        let who = if service.name() == "kube-dns" { "pods that run already" } else { "pods" };
        change.warnings.add(format!(
            "{who} send their queries to {usual}, unless the agents have --cluster-dns: create this Service with that address \
             (service.clusterIP in CoreDNS' chart)"
        ));
    }
}

//! The capability arguments of a pod: what a plugin gets in `runtimeConfig` if its configuration asks for it.

use apimachinery::quantity::Quantity;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Map, Value, json};

use super::config::{Network, has_capability};

const PORTS: &str = "portMappings";
const BANDWIDTH: &str = "bandwidth";
const RANGES: &str = "ipRanges";
const ANNOTATIONS: &str = "io.kubernetes.cri.pod-annotations";
/// In bits a second, as in Kubernetes.
const RATES: std::ops::RangeInclusive<i64> = 1000..=1_000_000_000_000_000;

fn is_served(network: &Network, capability: &str) -> bool {
    network.programs().any(|plugin| has_capability(plugin, capability))
}

/// Those that a plugin of the network takes. The built-in network opens host ports itself.
pub(super) fn of(
    pod: &Pod,
    pod_cidrs: &[String],
    network: &Network,
    is_built_in: bool,
) -> Result<Map<String, Value>, String> {
    let mut all = Map::new();
    let ports = port_mappings(pod);
    if !ports.is_empty() && !is_built_in {
        all.insert(PORTS.to_owned(), ports.into());
    }
    if is_served(network, BANDWIDTH) {
        all.extend(bandwidth(pod)?.map(|limits| (BANDWIDTH.to_owned(), limits)));
    }
    if !pod_cidrs.is_empty() {
        all.insert(RANGES.to_owned(), pod_cidrs.iter().map(|cidr| json!([{ "subnet": cidr }])).collect());
    }
    all.extend(pod.metadata.annotations.as_ref().map(|annotations| (ANNOTATIONS.to_owned(), json!(annotations))));
    all.retain(|name, _| is_served(network, name));
    Ok(all)
}

/// A warning about what the pod asks for and no plugin is told.
pub(super) fn unserved(pod: &Pod, network: &Network, is_built_in: bool) -> Option<String> {
    let asked = [(PORTS, !is_built_in && !port_mappings(pod).is_empty()), (BANDWIDTH, bandwidth(pod) != Ok(None))];
    let missing: Vec<&str> =
        asked.into_iter().filter(|(name, is_asked)| *is_asked && !is_served(network, name)).map(|it| it.0).collect();
    (!missing.is_empty()).then(|| {
        format!(
            "No plugin of the CNI network {:?} has the capability {}, which this pod needs unless a plugin reads it from the API",
            network.name,
            missing.join(" or ")
        )
    })
}

fn port_mappings(pod: &Pod) -> Vec<Value> {
    let mappings = pod.spec.iter().flat_map(client::pod::host_ports).map(|port| {
        json!({
            "hostPort": port.host_port,
            "containerPort": port.container_port,
            "protocol": port.protocol.as_deref().unwrap_or("TCP").to_lowercase(),
            "hostIP": port.host_ip.as_deref().unwrap_or_default(),
        })
    });
    mappings.collect()
}

fn bandwidth(pod: &Pod) -> Result<Option<Value>, String> {
    let mut limits = Map::new();
    for direction in ["ingress", "egress"] {
        let key = format!("kubernetes.io/{direction}-bandwidth");
        let Some(text) = pod.metadata.annotations.as_ref().and_then(|all| all.get(&key)) else { continue };
        let rate = text.parse::<Quantity>().ok().map(|quantity| quantity.value()).filter(|rate| RATES.contains(rate));
        let rate =
            rate.ok_or_else(|| format!("the annotation {key} must be bits a second from 1k to 1P, such as 10M"))?;
        limits.insert(format!("{direction}Rate"), rate.into());
        // A burst is required, and containerd gives this one.
        limits.insert(format!("{direction}Burst"), u32::MAX.into());
    }
    Ok((!limits.is_empty()).then(|| limits.into()))
}

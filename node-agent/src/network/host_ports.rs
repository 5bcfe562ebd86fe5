//! Maps the node's host ports to pods.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use k8s_openapi::api::core::v1::{ContainerPort, Pod};
use serde::{Deserialize, Serialize};

use super::netfilter::conntrack::Flow;

const TCP: u8 = 6;
const UDP: u8 = 17;
const SCTP: u8 = 132;

/// A port of the node that a pod asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostPort {
    pub(super) listener: Listener,
    pub(super) container_port: u16,
}

/// Where clients connect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Listener {
    /// `0.0.0.0` is every address of the node.
    pub(super) address: Ipv4Addr,
    /// The number of the transport protocol.
    pub(super) protocol: u8,
    pub(super) port: u16,
}

/// The pod's address and port behind each listener.
pub(super) type Targets = BTreeMap<Listener, (Ipv4Addr, u16)>;

/// The host ports of a pod's containers and sidecars; for one that cannot be opened, the reason.
pub(crate) fn of(pod: &Pod) -> Vec<Result<HostPort, String>> {
    let Some(spec) = &pod.spec else { return Vec::new() };
    let sidecars =
        spec.init_containers.iter().flatten().filter(|init| init.restart_policy.as_deref() == Some("Always"));
    let ports = spec.containers.iter().chain(sidecars).flat_map(|container| container.ports.iter().flatten());
    let asked = ports.filter_map(|port| Some((port, port.host_port.filter(|number| *number != 0)?)));
    asked
        .map(|(port, number)| parse(port, number).map_err(|why| format!("hostPort {number} is not opened: {why}")))
        .collect()
}

fn parse(port: &ContainerPort, host_port: i32) -> Result<HostPort, String> {
    let address = match port.host_ip.as_deref().filter(|text| !text.is_empty()) {
        None => Ipv4Addr::UNSPECIFIED,
        Some(text) => match text.parse() {
            Ok(IpAddr::V4(address)) => address,
            _ => return Err(format!("hostIP {text:?} is not an IPv4 address; use one of the node's, or leave it out")),
        },
    };
    let protocol = match port.protocol.as_deref().unwrap_or("TCP") {
        "TCP" => TCP,
        "UDP" => UDP,
        "SCTP" => SCTP,
        other => return Err(format!("protocol {other:?} is none of TCP, UDP and SCTP")),
    };
    let number = |number: i32| u16::try_from(number).map_err(|_| format!("{number} is not a port number"));
    let listener = Listener { address, protocol, port: number(host_port)? };
    Ok(HostPort { listener, container_port: number(port.container_port)? })
}

/// The UDP ports that lead elsewhere `now` than `before`.
pub(super) fn changed_udp_ports(before: &Targets, now: &Targets) -> Vec<u16> {
    let listeners = before.keys().chain(now.keys()).filter(|listener| listener.protocol == UDP);
    let mut ports: Vec<u16> = listeners.filter(|at| before.get(at) != now.get(at)).map(|at| at.port).collect();
    ports.sort_unstable();
    ports
}

/// Whether a UDP flow to one of the sorted `ports` of this host leads elsewhere than a new one would. The kernel keeps a
/// flow's first translation for as long as its client sends.
pub(super) fn is_stale(flow: &Flow, ports: &[u16], own: &[IpAddr], targets: &Targets) -> bool {
    let (address, port) = flow.to;
    let is_local = address.is_loopback() || own.contains(&address.into());
    let target = |address| targets.get(&Listener { address, protocol: UDP, port }).copied();
    flow.protocol == UDP
        && ports.binary_search(&port).is_ok()
        && is_local
        && flow.answered_by != target(address).or_else(|| target(Ipv4Addr::UNSPECIFIED)).unwrap_or(flow.to)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn containers_and_sidecars_have_host_ports_and_an_ipv6_address_is_reported() {
        let port = |number: u16| json!({ "containerPort": 80, "hostPort": number });
        let ipv6 = json!({ "containerPort": 80, "hostPort": 4, "hostIP": "::1" });
        let pod = json!({ "spec": {
            "initContainers": [
                { "name": "once", "ports": [port(1)] },
                { "name": "sidecar", "restartPolicy": "Always", "ports": [port(2)] },
            ],
            "containers": [{ "name": "main", "ports": [port(0), { "containerPort": 81 }, port(3), ipv6] }],
        } });
        let found = of(&serde_json::from_value(pod).unwrap());
        assert_eq!(found.iter().flatten().map(|port| port.listener.port).collect::<Vec<_>>(), [3, 2]);
        assert!(found[1].as_ref().unwrap_err().starts_with("hostPort 4 is not opened: hostIP \"::1\""), "{found:?}");
    }

    #[test]
    fn flows_to_the_same_port_of_other_hosts_are_not_stale() {
        let (node, pod, other) =
            (Ipv4Addr::new(192, 0, 2, 1), Ipv4Addr::new(10, 244, 0, 2), Ipv4Addr::new(192, 0, 2, 9));
        let targets = [(Listener { address: Ipv4Addr::UNSPECIFIED, protocol: UDP, port: 53 }, (pod, 5353))].into();
        let stale =
            |to, answered_by| is_stale(&Flow { protocol: UDP, to, answered_by }, &[53], &[node.into()], &targets);
        assert!(stale((node, 53), (node, 53)));
        assert!(!stale((node, 53), (pod, 5353)));
        assert!(!stale((other, 53), (other, 53)));
    }
}

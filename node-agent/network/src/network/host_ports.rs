//! Maps the node's host ports to pods.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use k8s_openapi::api::core::v1::{ContainerPort, Pod};
use serde::{Deserialize, Serialize};

use super::netfilter::conntrack::Flow;
use crate::protocol::{UDP, protocol_number};

/// A port of the node that a pod asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPort {
    pub(super) listener: Listener,
    pub(super) container_port: u16,
}

/// Where clients connect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Listener {
    /// `0.0.0.0` is every IPv4 address of the node, and `::` every IPv6 address.
    pub(super) address: IpAddr,
    /// The number of the transport protocol.
    pub(super) protocol: u8,
    pub(super) port: u16,
}

/// The pod's address and port behind each listener.
pub(super) type Targets = BTreeMap<Listener, (IpAddr, u16)>;

/// The host ports of the containers and sidecars of a pod with these addresses; for one that cannot be opened, the reason.
pub fn of(pod: &Pod, addresses: &[IpAddr]) -> Vec<Result<HostPort, String>> {
    let Some(spec) = &pod.spec else { return Vec::new() };
    let asked = client::pod::host_ports(spec).filter_map(|port| Some((port, port.host_port?)));
    let mut found = Vec::new();
    for (port, number) in asked {
        let explain = |why: String| format!("hostPort {number} is not opened: {why}");
        match listen_addresses(port, addresses) {
            Ok(all) => found.extend(all.into_iter().map(|address| parse(port, address, number).map_err(explain))),
            Err(why) => found.push(Err(explain(why))),
        }
    }
    found
}

/// The address that stands for all of this one's family.
fn unspecified(like: IpAddr) -> IpAddr {
    if like.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
}

fn listen_addresses(port: &ContainerPort, pod: &[IpAddr]) -> Result<Vec<IpAddr>, String> {
    let Some(text) = port.host_ip.as_deref().filter(|text| !text.is_empty()) else {
        return Ok(pod.iter().copied().map(unspecified).collect());
    };
    let why = match text.parse::<IpAddr>() {
        Ok(address) if address == Ipv6Addr::LOCALHOST => "is an address that the kernel does not forward from",
        Ok(address) if pod.iter().any(|own| own.is_ipv4() == address.is_ipv4()) => return Ok(vec![address]),
        Ok(_) => "is of an IP family that the pod does not have",
        Err(_) => "is not an IP address",
    };
    Err(format!("hostIP {text:?} {why}; use another address of the node, or leave it out"))
}

fn parse(port: &ContainerPort, address: IpAddr, host_port: i32) -> Result<HostPort, String> {
    let name = port.protocol.as_deref().unwrap_or("TCP");
    let protocol =
        protocol_number(Some(name)).ok_or_else(|| format!("protocol {name:?} is none of TCP, UDP and SCTP"))?;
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
    let is_local = address.is_loopback() || own.contains(&address);
    let target = |address| targets.get(&Listener { address, protocol: UDP, port }).copied();
    flow.protocol == UDP
        && ports.binary_search(&port).is_ok()
        && is_local
        && flow.answered_by != target(address).or_else(|| target(unspecified(address))).unwrap_or(flow.to)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn containers_and_sidecars_have_host_ports_and_ipv6_loopback_is_reported() {
        let port = |number: u16| json!({ "containerPort": 80, "hostPort": number });
        let ipv6 = json!({ "containerPort": 80, "hostPort": 4, "hostIP": "::1" });
        let pod = json!({ "spec": {
            "initContainers": [
                { "name": "once", "ports": [port(1)] },
                { "name": "sidecar", "restartPolicy": "Always", "ports": [port(2)] },
            ],
            "containers": [{ "name": "main", "ports": [port(0), { "containerPort": 81 }, port(3), ipv6] }],
        } });
        let found = of(&serde_json::from_value(pod).unwrap(), &[[10, 244, 0, 2].into()]);
        assert_eq!(found.iter().flatten().map(|port| port.listener.port).collect::<Vec<_>>(), [3, 2]);
        assert!(found[1].as_ref().unwrap_err().starts_with("hostPort 4 is not opened: hostIP \"::1\""), "{found:?}");
    }

    #[test]
    fn flows_to_the_same_port_of_other_hosts_are_not_stale() {
        let (node, pod, other) =
            (IpAddr::from([192, 0, 2, 1]), IpAddr::from([10, 244, 0, 2]), IpAddr::from([192, 0, 2, 9]));
        let targets = [(Listener { address: unspecified(node), protocol: UDP, port: 53 }, (pod, 5353))].into();
        let stale = |to, answered_by| {
            is_stale(&Flow { protocol: UDP, to, answered_by, seen_as: node, seen_port: 1024 }, &[53], &[node], &targets)
        };
        assert!(stale((node, 53), (node, 53)));
        assert!(!stale((node, 53), (pod, 5353)));
        assert!(!stale((other, 53), (other, 53)));
    }
}

//! Finds the ports that programs on the node listen on, so that a Service does not take their traffic.

use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Pod;
use rustix::io::Errno;

use crate::protocol::{protocol_name, protocol_number, try_bind};

/// An IP protocol number and a port.
pub(super) type Port = (u8, u16);

pub(super) fn parse((protocol, port): (&str, i32)) -> Option<Port> {
    Some((protocol_number(Some(protocol))?, u16::try_from(port).ok()?))
}

/// As in `80/TCP`.
pub(super) fn text((protocol, port): Port) -> String {
    format!("{port}/{}", protocol_name(protocol))
}

/// The `hostPort`s of a pod that has not ended. No socket listens on them.
pub(super) fn of_pod(pod: &Pod) -> Vec<Port> {
    let spec = pod.spec.iter().filter(|_| !client::pod::is_terminal(pod));
    let containers = spec.flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    let ports = containers.flat_map(|container| container.ports.iter().flatten());
    ports.filter_map(|port| parse((port.protocol.as_deref().unwrap_or("TCP"), port.host_port?))).collect()
}

/// Those of `ports` that pods have, or that a TCP or UDP socket has at any of `addresses`.
pub(super) fn busy(addresses: &[IpAddr], ports: &BTreeSet<Port>, of_pods: &BTreeSet<Port>) -> BTreeSet<Port> {
    let is_busy = |port: &Port| {
        addresses
            .iter()
            .any(|address| of_pods.contains(port) || try_bind(*address, port.0, port.1) == Err(Errno::ADDRINUSE))
    };
    ports.iter().copied().filter(is_busy).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_host_port_of_a_running_pod_is_busy() {
        let ports = json!([{"containerPort": 1, "hostPort": 80, "protocol": "SCTP"}, {"containerPort": 81}]);
        let busy_in = |phase: &str| {
            let pod = json!({"spec": {"containers": [{"name": "c", "ports": ports}]}, "status": {"phase": phase}});
            let of_pods: BTreeSet<Port> = of_pod(&serde_json::from_value(pod).unwrap()).into_iter().collect();
            busy(&[IpAddr::from([127, 0, 0, 1])], &[(132, 80), (132, 81)].into(), &of_pods)
        };
        assert_eq!((busy_in("Running"), busy_in("Failed")), (BTreeSet::from([(132, 80)]), BTreeSet::new()));
    }
}

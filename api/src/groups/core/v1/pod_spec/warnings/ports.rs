//! Warnings for conflicting ports of a pod's containers.

use std::fmt;

use apimachinery::{
    validation::{Path, quoted},
    view::core::v1::{ContainerPort, PodSpec},
};

use super::{BEFORE_MAX, containers};
use crate::warnings::Warnings;

struct Port<'a> {
    path: PortPath<'a>,
    port: ContainerPort<'a>,
}

/// Where a port is. It is written out only for a warning.
struct PortPath<'a> {
    spec: &'a Path<'a>,
    list: &'static str,
    container: usize,
    index: usize,
}

impl fmt::Display for PortPath<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.spec.field(self.list).index(self.container).field("ports").index(self.index))
    }
}

impl Port<'_> {
    /// How this port collides with one that stood before it.
    fn collision(&self, other: &Self) -> Option<&'static str> {
        if self.port.container_port() != other.port.container_port() || self.port.protocol() != other.port.protocol() {
            return None;
        }
        let (host, others) = (self.port.host_port(), other.port.host_port());
        let (address, theirs) = (self.port.host_ip(), other.port.host_ip());
        match () {
            () if host == others && address == theirs => Some("duplicate"),
            () if host == 0 || others == 0 => Some("overlapping"),
            // Whether one takes the port on all addresses from the other depends on who comes first.
            () if host == others && address.is_empty() != theirs.is_empty() => Some("dangerously ambiguous"),
            () => None,
        }
    }
}

/// Each port is told of the first one that it collides with.
pub(super) fn warnings(spec: PodSpec<'_>, path: &Path<'_>, warnings: &mut Warnings) {
    let mut before: Vec<Port<'_>> = Vec::new();
    for (list, position, container) in containers(spec) {
        for (index, port) in container.ports().iter().enumerate() {
            let port = Port { path: PortPath { spec: path, list, container: position, index }, port };
            let (path, name) = (&port.path, port.port.name());
            if !port.port.host_ip().is_empty() && port.port.host_port() == 0 {
                let (number, protocol) = (port.port.container_port(), port.port.protocol());
                warnings.say(format!(
                    "{path}: hostIP set without hostPort: {{Name:{name} HostPort:0 ContainerPort:{number} Protocol:{protocol} HostIP:{}}}",
                    port.port.host_ip()
                ));
            }
            if let Some((collision, other)) = before.iter().find_map(|other| Some((port.collision(other)?, other))) {
                warnings.say(format!("{path}: {collision} port definition with {}", other.path));
            }
            let namesake = before.iter().find(|other| !name.is_empty() && other.port.name() == name);
            if let Some(Port { path: first, .. }) = namesake {
                let name = quoted(name);
                warnings.say(format!(
                    "{path}: duplicate port name {name} with {first}, services and probes that select ports by name will use {first}"
                ));
            }
            if before.len() < BEFORE_MAX {
                before.push(port);
            }
        }
    }
}

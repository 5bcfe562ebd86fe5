//! Warnings for conflicting ports of a pod's containers.

use super::{BEFORE_MAX, for_each_container};
use crate::validation::{Path, quoted};
use crate::value::{Node, Struct};
use crate::warnings::Warnings;

struct Port<'a> {
    path: String,
    port: &'a Node,
}

impl Port<'_> {
    fn number(&self, field: &str) -> i64 {
        self.port.i64_at(field).unwrap_or(0)
    }

    /// How this port collides with one that stood before it.
    fn collision(&self, other: &Self) -> Option<&'static str> {
        if self.number("containerPort") != other.number("containerPort")
            || self.port.str_at("protocol") != other.port.str_at("protocol")
        {
            return None;
        }
        let (host, others) = (self.number("hostPort"), other.number("hostPort"));
        let (address, theirs) = (self.port.str_at("hostIP"), other.port.str_at("hostIP"));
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
pub(super) fn warnings(spec: &Struct, path: &Path<'_>, warnings: &mut Warnings) {
    let mut before: Vec<Port<'_>> = Vec::new();
    for_each_container(spec, path, &mut |container, path| {
        for (index, port) in container.items_at("ports").iter().enumerate() {
            let port = Port { path: path.field("ports").index(index).to_string(), port };
            let (path, name) = (&port.path, port.port.str_at("name"));
            if !port.port.str_at("hostIP").is_empty() && port.number("hostPort") == 0 {
                let (number, protocol) = (port.number("containerPort"), port.port.str_at("protocol"));
                warnings.say(format!(
                    "{path}: hostIP set without hostPort: {{Name:{name} HostPort:0 ContainerPort:{number} Protocol:{protocol} HostIP:{}}}",
                    port.port.str_at("hostIP")
                ));
            }
            if let Some((collision, other)) = before.iter().find_map(|other| Some((port.collision(other)?, other))) {
                warnings.say(format!("{path}: {collision} port definition with {}", other.path));
            }
            let namesake = before.iter().find(|other| !name.is_empty() && other.port.str_at("name") == name);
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
    });
}

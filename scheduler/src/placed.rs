//! A pod as nodes count it and selectors match it.

use std::sync::Arc;

use crate::resources::Resources;

/// A pod on a node.
#[derive(Clone, Debug)]
pub struct Placed {
    /// Its namespace.
    pub namespace: Box<str>,
    /// Its labels.
    pub labels: Arc<[(Box<str>, Box<str>)]>,
    /// The rest.
    pub facts: Arc<PodFacts>,
}

/// What is kept of a pod: at most 500 bytes, labels aside, which the object holds anyway.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PodFacts {
    /// `spec.nodeName`, empty while unbound.
    pub node: Box<str>,
    /// What it asks for.
    pub requests: Resources,
    /// What it is assumed to use.
    pub assumed_use: Resources,
    /// What it takes of the node's ports.
    pub host_ports: Box<[HostPort]>,
    /// It will never run again.
    pub finished: bool,
    /// It is Terminating.
    pub deleting: bool,
    /// It asks not to be scheduled yet.
    pub gated: bool,
    /// Higher ones are looked at first.
    pub priority: i32,
    /// The uid of its controller.
    pub owner: Option<Box<str>>,
}

/// A port of the host that a container wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    /// The number.
    pub port: u16,
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: Box<str>,
    /// Empty for all addresses.
    pub address: Box<str>,
}

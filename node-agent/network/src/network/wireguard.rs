//! WireGuard between nodes. See docs/decisions/0090.
//!
//! A node has up to four devices ([`link`]): a direct one and a relayed one, for each of the two keys that it holds during a
//! rotation. All accept at all times, and each is tested by [`echo`]es. So the choice among them is only a route, which each node
//! makes for itself and changes without loss. [`mesh`] makes it, from a [`plan`] of the cluster.

mod device;
mod echo;
mod exposure;
mod keys;
mod layout;
mod link;
mod mesh;
mod peer_paths;
mod plan;
mod publish;
mod setting;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::cidr::Cidr;
use super::reconcile::Path;
pub(super) use device::remove_all;
pub use keys::forget_keys;
pub(super) use layout::{DEVICE_PREFIX, INNER, TRANSIT};
pub(super) use mesh::Mesh;
pub(super) use publish::{Annotations, publish};
pub(super) use setting::{News, first_setting, news};

/// Which WireGuard a node uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Implementation {
    /// The kernel's if it has one, else the other
    Auto,
    /// The kernel's
    Kernel,
    /// A process of Kontiki, over a TUN device
    Userspace,
}

/// A node's own choices.
#[derive(Debug, Clone)]
pub struct Options {
    /// The first of its UDP ports.
    pub port: u16,
    /// Which implementation.
    pub implementation: Implementation,
    /// A `kontiki` executable, for WireGuard in user space.
    pub program: Option<PathBuf>,
}

/// What WireGuard asks of the routes and of the packet filter.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Overlay {
    /// By the name of each node that is to be reached through WireGuard.
    pub(super) peer_paths: BTreeMap<String, PeerPath>,
    /// `None` while the node runs no WireGuard.
    pub(super) filter: Option<Filter>,
    /// The most that new pods get, while it does.
    pub(super) mtu: Option<u32>,
}

/// How one node is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PeerPath {
    /// The device's index.
    pub(super) device: Option<u32>,
    /// Whether the node gets its clear path while there is no device.
    pub(super) allows_clear: bool,
    pub(super) path: Path,
    pub(super) mtu: u32,
    /// The relay's name.
    pub(super) via: Option<String>,
    /// There is NAT in between, so the node's own addresses mean nothing here.
    pub(super) is_remote: bool,
    /// This node's first UDP port.
    pub(super) own_port: u16,
    /// What to say if packets are lost, and why a relay should not be needed.
    pub(super) advice: String,
    pub(super) warning: Option<String>,
}

/// What the packet filter has to know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Filter {
    pub(super) port: u16,
    /// While clear pod traffic is forbidden: all pod addresses, also those of nodes that are not known.
    pub(super) guarded: Option<BTreeSet<Cidr>>,
    /// The pod CIDRs of the nodes that get WireGuard or nothing, whatever the setting.
    pub(super) tunnel_only: BTreeSet<Cidr>,
}

impl Overlay {
    /// Whether this node is reached through WireGuard and NAT.
    pub(super) fn crosses_nat(&self, node: &str) -> bool {
        self.peer_paths.get(node).is_some_and(|path| path.is_remote && path.device.is_some())
    }

    /// Whether the node with this pod CIDR gets WireGuard or nothing.
    pub(super) fn is_tunnel_only(&self, cidr: &Cidr) -> bool {
        self.filter.as_ref().is_some_and(|filter| filter.tunnel_only.contains(cidr))
    }

    pub(super) fn is_enforced(&self) -> bool {
        self.filter.as_ref().is_some_and(|filter| filter.guarded.is_some())
    }
}

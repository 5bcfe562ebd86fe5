//! What a machine is checked for.

use std::{net::IpAddr, path::PathBuf};

use crate::ports::Port;

/// What is to run on this machine.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// Whether a master is to run.
    pub master: bool,
    /// Whether pods are to run.
    pub pods: bool,
    /// The data directories, the master's first. They need not exist.
    pub dirs: Vec<PathBuf>,
    /// The ports that must be free.
    pub ports: Vec<Port>,
    /// An address that must belong to this machine.
    pub address: Option<IpAddr>,
}

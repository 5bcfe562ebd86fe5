//! The file in which a master notes the addresses of the others.

use std::{fs, path::Path};

use serde::{Deserialize, Serialize};

/// The name of the peers' file in a master's directory.
pub const FILE: &str = "peers.json";

/// Where the other masters were last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Peers {
    /// URLs of their etcd ports.
    pub stores: Vec<String>,
    /// URLs of their API servers.
    pub apis: Vec<String>,
}

impl Peers {
    /// Reads them from a master's directory; empty if the file is missing or damaged.
    pub fn load(dir: &Path) -> Self {
        // Without the file there is nobody to ask, and that is said where somebody would be asked.
        fs::read(dir.join(FILE)).ok().and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
    }
}

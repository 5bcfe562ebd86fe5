//! The etcd ports of a cluster's masters, and the client certificate for them.

use std::path::Path;

use anyhow::Result;
use kontiki_pki::{Pair, identity::Master};

use crate::etcd;

/// Some masters of one cluster.
pub struct Target {
    /// The credentials for their etcd ports.
    pub access: etcd::Access,
    /// Names, and URLs of the etcd port.
    pub masters: Vec<(String, String)>,
}

impl Target {
    /// The cluster of this master, as it knows itself.
    pub fn of_master(dir: &Path, master: &Master) -> Result<Self> {
        master.require_keys()?;
        let pki = dir.join("pki");
        let authority = Pair::load(&pki, "store-ca")?.cert;
        let access = etcd::Access { authority, identity: Pair::load(&pki, "etcd-client")? };
        Ok(Self { access, masters: vec![(master.name.clone(), master.url(master.ports.client))] })
    }
}

//! Stores the masters that an agent discovers, so that it can start while those that it joined through are down.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Result;
use client::{Masters, masters::Health};
use kontiki_host::files;
use kontiki_pki::identity::Node;

const FILE: &str = "masters.json";
const INTERVAL: Duration = Duration::from_secs(1);
/// Beyond this many, the oldest addresses are forgotten.
const STORED_MAX: usize = 16;

/// The masters of the node's join, and those that it has seen since.
pub(crate) fn all(dir: &Path, node: &Node) -> Result<Vec<SocketAddr>> {
    Ok(joined(node.master_addresses()?, stored(dir)))
}

/// A damaged file counts as empty: it is written again when a master responds.
fn stored(dir: &Path) -> Vec<SocketAddr> {
    files::read_json(&dir.join(FILE)).ok().flatten().unwrap_or_default()
}

fn joined(mut first: Vec<SocketAddr>, more: impl IntoIterator<Item = SocketAddr>) -> Vec<SocketAddr> {
    for address in more {
        if !first.contains(&address) {
            first.push(address);
        }
    }
    first
}

/// Runs until it is dropped.
pub(crate) async fn keep(dir: PathBuf, masters: Masters) {
    let mut known = stored(&dir);
    loop {
        tokio::time::sleep(INTERVAL).await;
        let ready = masters.list().into_iter().filter(|(_, health)| *health == Health::Ready);
        let mut all = joined(ready.map(|(address, _)| address).collect(), known.iter().copied());
        all.truncate(STORED_MAX);
        if all.iter().all(|address| known.contains(address)) {
            continue;
        }
        let path = dir.join(FILE);
        let write = move || files::write_durably(&path, &serde_json::to_vec(&all)?, 0o600).map(|()| all);
        match tokio::task::spawn_blocking(write).await {
            Ok(Ok(all)) => known = all,
            Ok(Err(error)) => tracing::debug!(%error, "cannot store the addresses of the masters"),
            Err(_) => return,
        }
    }
}

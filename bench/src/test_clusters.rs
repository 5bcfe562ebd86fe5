//! What benchmarks need to know about the clusters of the crate `test-cluster`.

use std::{fs, net::SocketAddr, path::Path};

use anyhow::Result;
use kontiki_pki::Pair;
use test_cluster::{Cluster, stock::Stock};

use crate::api::Endpoint;

const API_PORT: u16 = 6443;

/// The API server of each master, for the administrator.
///
/// # Errors
/// When the certificates cannot be read.
pub fn endpoints(cluster: &Cluster) -> Result<Vec<Endpoint>> {
    let pki = cluster.host_dir("m1", "server").join("pki");
    let endpoint = |address: &str| administrator(SocketAddr::new(address.parse()?, API_PORT), &pki, "cluster-ca.crt");
    cluster.masters().iter().map(|(_, address)| endpoint(address)).collect()
}

/// The kube-apiserver of a stock cluster, for the administrator.
///
/// # Errors
/// When the certificates cannot be read.
pub fn stock_endpoint(stock: &Stock) -> Result<Endpoint> {
    administrator(([127, 0, 0, 1], API_PORT).into(), &stock.dir(), "ca.crt")
}

/// The process of each master.
pub fn master_pids(cluster: &Cluster) -> Vec<i32> {
    cluster.masters().iter().map(|(name, _)| cluster.pid(name, "server").as_raw()).collect()
}

/// An API server whose CA and whose administrator's certificate are in `pki`.
pub(crate) fn administrator(address: SocketAddr, pki: &Path, ca_file: &str) -> Result<Endpoint> {
    let ca = fs::read(pki.join(ca_file))?;
    let admin = Pair::load(pki, "admin")?;
    let tls = client::tls::client_config(&ca, Some((admin.cert.as_bytes(), admin.key.as_bytes())))?;
    Ok(Endpoint { address, tls: tls.into() })
}

//! The agent's configuration. Everything is passed in: the agent reads no environment variables or default paths.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use super::options::Options;

/// In [`Config::dir`].
pub(crate) const NETWORK_DIR: &str = "network";

/// The configuration of one agent. Several agents live on one machine when their directories, cgroup roots and network
/// namespaces differ.
#[derive(Clone)]
pub struct Config {
    /// The name of the Node object.
    pub node_name: String,
    /// The address of the node, `InternalIP` of its Node object.
    pub node_ip: IpAddr,
    /// Where the kubelet API listens, by default port 10250 of the node's address.
    pub listen: SocketAddr,
    /// State that outlives a restart of the machine: images, volumes, addresses.
    pub dir: PathBuf,
    /// State of this boot: sockets, network namespaces, the runtime's records.
    pub run_dir: PathBuf,
    /// Container logs, or links to them, are in `<log_dir>/pods`. See [`crate::Options::var_log`].
    pub log_dir: PathBuf,
    /// Archives in this directory are imported at start.
    pub images_dir: PathBuf,
    /// The cgroup, relative to the root of each hierarchy, below which all pods stand.
    pub cgroup_root: String,
    /// The API, as user `system:node:<node_name>`.
    pub client: kube::Client,
    /// Certificates of the kubelet API.
    pub tls: ServerTls,
    /// The domain of cluster DNS names, for example `cluster.local`.
    pub cluster_domain: String,
    /// Labels to set on the Node object besides the usual ones.
    pub labels: BTreeMap<String, String>,
    /// The most pods this node takes.
    pub max_pods: u32,
    /// The Node's Lease is renewed this often.
    pub lease_renewal: std::time::Duration,
    /// A Lease this old means a dead node.
    pub lease_duration: std::time::Duration,
    /// The settings that have a default.
    pub options: Options,
}

/// The kubelet API's own certificate, and who signs its clients'.
#[derive(Clone)]
pub struct ServerTls {
    /// The server certificate, which its owner renews.
    pub certificate: Arc<client::tls::ServerCertificate>,
    /// The cluster authority, PEM: a client must show a certificate of it.
    pub client_ca: Vec<u8>,
}

impl ServerTls {
    /// When the serving certificate expires.
    pub(crate) fn expiry(&self) -> Option<jiff::Timestamp> {
        let der = self.certificate.leaf()?;
        let (_, certificate) = x509_parser::parse_x509_certificate(&der).ok()?;
        jiff::Timestamp::from_second(certificate.validity().not_after.timestamp()).ok()
    }
}

impl Config {
    /// The directory of one pod's volumes and files.
    pub(crate) fn pod_dir(&self, uid: &str) -> PathBuf {
        self.pods_dir().join(uid)
    }

    pub(crate) fn pods_dir(&self) -> PathBuf {
        self.dir.join("pods")
    }

    /// The directory of one pod's logs.
    pub(crate) fn pod_log_dir(&self, namespace: &str, name: &str, uid: &str) -> PathBuf {
        self.log_dir.join("pods").join(format!("{namespace}_{name}_{uid}"))
    }

    /// Unique for this agent on this machine.
    pub(crate) fn agent_identity(&self) -> String {
        format!("{}\n{}", self.dir.display(), self.node_name)
    }
}

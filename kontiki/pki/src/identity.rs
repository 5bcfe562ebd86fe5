//! The identity of a master or node. It is written at creation and read at every start, so a restart needs no flag and
//! no peer.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    path::Path,
};

use anyhow::{Context as _, Result, bail, ensure};
use kontiki_host::files;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use store::mvccpb::KeyValue;

use crate::{
    certificates::{Authorities, Authority, Leaf, member_uri, successor_uri},
    random::random,
    records,
};

/// The format of the identity files that this program writes.
const FORMAT: u32 = 1;
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// What all masters of a cluster share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// Drawn at creation, never changed.
    pub cluster_id: u64,
    /// Services get their addresses from here.
    pub service_cidr: String,
    /// Nodes get their pods' ranges from here.
    pub cluster_cidr: String,
    /// The DNS suffix of the cluster.
    pub cluster_domain: String,
    /// The clusters that this one took the place of, by restore or recovery: their masters are refused, and told so.
    #[serde(default)]
    pub predecessors: Vec<u64>,
}

impl Settings {
    /// What the masters of a cluster share that takes the place of this one.
    pub fn succeeded(&self, cluster_id: u64) -> Self {
        let predecessors = self.predecessors.iter().copied().chain([self.cluster_id]).collect();
        Self { cluster_id, predecessors, ..self.clone() }
    }

    /// The certificate that a member of this cluster presents on the store's ports.
    pub(crate) fn member_leaf(&self, member_id: u64, name: &str, address: IpAddr) -> Leaf {
        let successions = self.predecessors.iter().map(|former| successor_uri(*former, self.cluster_id));
        Leaf {
            common_name: name.to_owned(),
            dns_names: vec![name.to_owned(), "localhost".into()],
            addresses: vec![address, LOOPBACK],
            uris: std::iter::once(member_uri(self.cluster_id, member_id)).chain(successions).collect(),
            server: true,
            client: true,
            ..Leaf::default()
        }
    }
}

/// The ports of a master.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ports {
    /// The Kubernetes API.
    pub api: u16,
    /// etcd's API.
    pub client: u16,
    /// Raft between masters.
    pub peer: u16,
}

/// One master.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Master {
    format: u32,
    /// The settings that all masters of its cluster share.
    pub settings: Settings,
    /// Its ID in the Raft group.
    pub member_id: u64,
    /// Its name, which is a host name.
    pub name: String,
    /// Where the others and the clients reach it.
    pub address: IpAddr,
    /// The ports that it listens on.
    pub ports: Ports,
    /// Whether this master created the cluster: its first start makes a cluster of one.
    pub first: bool,
    /// The others when it joined, by their member id, and at which URLs members reached them.
    #[serde(default)]
    pub introduced: BTreeMap<u64, String>,
    /// Whether it only votes, and has [certificates of its own](crate::tie_breaker) in place of the cluster's keys (format 35).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tie_breaker: bool,
    /// Further DNS names and IP addresses of its API certificate. They come from the flags of each start.
    #[serde(skip)]
    pub extra_names: Vec<String>,
}

impl Master {
    /// An identity in the current format, without peers or further names.
    pub fn new(settings: Settings, member_id: u64, name: String, address: IpAddr, ports: Ports, first: bool) -> Self {
        let (introduced, extra_names) = (BTreeMap::new(), Vec::new());
        Self {
            format: FORMAT,
            settings,
            member_id,
            name,
            address,
            ports,
            first,
            introduced,
            tie_breaker: false,
            extra_names,
        }
    }

    /// The master that was made in `dir`, if one was.
    pub fn load(dir: &Path) -> Result<Option<Self>> {
        Self::load_file(&dir.join("master.json"))
    }

    /// The master that a file describes, if it is there.
    pub fn load_file(path: &Path) -> Result<Option<Self>> {
        load(path)
    }

    /// Writes `master.json` in the master's directory.
    pub fn save(&self, dir: &Path) -> Result<()> {
        self.save_as(&dir.join("master.json"))
    }

    /// Writes the identity to this file.
    pub fn save_as(&self, path: &Path) -> Result<()> {
        files::write_json(path, self)
    }

    /// An `https` URL of one of its ports.
    pub fn url(&self, port: u16) -> String {
        format!("https://{}", std::net::SocketAddr::new(self.address, port))
    }

    /// The URLs of the other masters' API servers, from the rows below [`records::MASTERS`].
    pub fn other_api_urls(&self, rows: &[KeyValue]) -> Result<Vec<String>> {
        let mut addresses = records::published_addresses(rows)?;
        if !self.tie_breaker {
            addresses.remove(&(self.address, self.ports.api).into());
        }
        Ok(addresses.iter().map(|address| format!("https://{address}")).collect())
    }

    /// Fails on a tie-breaker, for a command that needs the cluster's keys or an administrator's certificate.
    pub fn require_keys(&self) -> Result<()> {
        ensure!(
            !self.tie_breaker,
            "{} is a tie-breaker, and has none of the cluster's keys: run this on another master",
            self.name
        );
        Ok(())
    }

    /// This master's own certificates, as they follow from its identity: the name of each one's files, who signs it, and what it
    /// says.
    pub fn certificates<'a>(
        &self,
        authorities: &'a Authorities,
        first_service_address: IpAddr,
    ) -> [(&'static str, &'a Authority, Leaf); 5] {
        let store = self.settings.member_leaf(self.member_id, &self.name, self.address);
        let domain = &self.settings.cluster_domain;
        let names = ["kubernetes", "kubernetes.default", "kubernetes.default.svc", "localhost", &self.name];
        let mut api = Leaf {
            common_name: "kube-apiserver".into(),
            dns_names: names
                .map(str::to_owned)
                .into_iter()
                .chain([format!("kubernetes.default.svc.{domain}")])
                .collect(),
            addresses: vec![self.address, LOOPBACK, first_service_address],
            server: true,
            ..Leaf::default()
        };
        for name in &self.extra_names {
            match name.parse() {
                Ok(address) => api.addresses.push(address),
                Err(_) => api.dns_names.push(name.clone()),
            }
        }
        let kubelet_client = Leaf {
            common_name: "kontiki:kubelet-client".into(),
            organizations: vec!["kontiki:masters".into()],
            client: true,
            ..Leaf::default()
        };
        [
            ("store", &authorities.store, store),
            ("apiserver", &authorities.cluster, api),
            ("kubelet-client", &authorities.cluster, kubelet_client),
            ("admin", &authorities.cluster, administrator()),
            ("etcd-client", &authorities.store, etcd_client(self.settings.cluster_id, "admin")),
        ]
    }
}

#[cfg(any(test, feature = "test-util"))]
impl Master {
    /// The first master of some cluster.
    pub fn sample() -> Self {
        let settings = Settings {
            cluster_id: 1,
            service_cidr: "10.96.0.0/16".into(),
            cluster_cidr: "10.244.0.0/16".into(),
            cluster_domain: "cluster.local".into(),
            predecessors: Vec::new(),
        };
        let ports = Ports { api: 6443, client: 2379, peer: 2380 };
        Self::new(settings, 2, "m1".into(), [10, 0, 0, 1].into(), ports, true)
    }
}

/// One node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    format: u32,
    /// The name of its Node.
    pub name: String,
    /// The address at which masters and other nodes reach it.
    pub address: IpAddr,
    /// The cluster's DNS domain.
    pub cluster_domain: String,
    /// API addresses of the masters known when it joined: the balancer learns the rest.
    pub masters: Vec<String>,
}

impl Node {
    /// An identity in the current format.
    pub fn new(name: String, address: IpAddr, cluster_domain: String, masters: Vec<String>) -> Self {
        Self { format: FORMAT, name, address, cluster_domain, masters }
    }

    /// The masters' API addresses, parsed.
    pub fn master_addresses(&self) -> Result<Vec<std::net::SocketAddr>> {
        self.masters.iter().map(|address| Ok(address.parse()?)).collect()
    }

    /// The node that was made in `dir`, if one was.
    pub fn load(dir: &Path) -> Result<Option<Self>> {
        load(&dir.join("node.json"))
    }

    /// Writes `node.json` in the agent's directory.
    pub fn save(&self, dir: &Path) -> Result<()> {
        files::write_json(&dir.join("node.json"), self)
    }
}

fn load<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    #[derive(Deserialize)]
    struct Format {
        format: u32,
    }
    let Some(text) = files::read_if_present(path)? else { return Ok(None) };
    let damaged =
        || format!("{} is damaged: restore it from a backup, or join again in an empty directory", path.display());
    let Format { format } = serde_json::from_slice(&text).with_context(damaged)?;
    if format != FORMAT {
        bail!("{} has format {format}, this kontiki knows {FORMAT}: use the kontiki that wrote it", path.display());
    }
    serde_json::from_slice(&text).map(Some).with_context(damaged)
}

/// The certificate of `kubernetes-admin`, who may do everything.
pub fn administrator() -> Leaf {
    Leaf {
        common_name: "kubernetes-admin".into(),
        organizations: vec!["system:masters".into()],
        client: true,
        ..Leaf::default()
    }
}

/// The certificate of a client of the etcd port.
pub fn etcd_client(cluster_id: u64, name: &str) -> Leaf {
    Leaf {
        common_name: name.into(),
        uris: vec![format!("kontiki://{cluster_id:016x}/client/{name}")],
        client: true,
        ..Leaf::default()
    }
}

/// A new key that signs service-account tokens (ES256), PKCS#8 PEM.
pub fn service_account_key() -> Result<String> {
    Ok(crate::certificates::generate_key()?.serialize_pem())
}

/// A new master key: it wraps the keys that encrypt Secrets.
pub fn master_key() -> Result<[u8; 32]> {
    random()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_master_is_read_back_and_a_damaged_file_is_named() {
        let dir = tempfile::tempdir().unwrap();
        assert!(Master::load(dir.path()).unwrap().is_none());
        let made = Master::sample();
        made.save(dir.path()).unwrap();
        let read = Master::load(dir.path()).unwrap().unwrap();
        assert_eq!((read.member_id, read.url(6443)), (2, "https://10.0.0.1:6443".to_owned()));
        std::fs::write(dir.path().join("master.json"), "{").unwrap();
        assert!(Master::load(dir.path()).unwrap_err().to_string().contains("master.json is damaged"));
    }
}

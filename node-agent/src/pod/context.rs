//! The node services that all pod workers share.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use client::EventRecorder;
use k8s_openapi::api::core::v1::{Node, Service};
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::admission::Admission;
use super::field_ref::Facts;
use super::host_files::ClusterDns;
use super::resources::amount;
use super::table::PodTable;
use crate::changes::Change;
use crate::config::Config;
use crate::dns;
use crate::fence::Fences;
use crate::image::Images;
use crate::load_balancer::Balancers;
use crate::network::PodNetwork;
use crate::network_policy::NetworkPolicies;
use crate::node_status::Amounts;
use crate::options::Options;
use crate::protection::Protection;
use crate::runtime::Runtime;
use crate::volumes::{VolumeManager, Volumes};

/// The node, as a worker sees it.
pub(crate) struct Context {
    pub(crate) config: Arc<Config>,
    pub(crate) admission: Admission,
    pub(crate) balancers: Balancers,
    pub(crate) fences: Fences,
    /// This node's own object, as the watch has brought it.
    pub(crate) node: watch::Receiver<Option<Node>>,
    pub(crate) options: Options,
    pub(crate) protection: Protection,
    pub(crate) runtime: Runtime,
    pub(crate) images: Images,
    pub(crate) network: PodNetwork,
    pub(crate) policies: NetworkPolicies,
    pub(crate) volumes: Volumes,
    pub(crate) volume_manager: Arc<VolumeManager>,
    pub(crate) recorder: EventRecorder,
    pub(crate) services: Services,
    pub(crate) table: PodTable,
    pub(crate) amounts: Amounts,
}

impl Context {
    /// What pods may learn through the downward API.
    pub(crate) fn facts(&self, pod_ips: &[IpAddr]) -> Facts {
        let node = self.node.borrow();
        let allocatable = node.as_ref().and_then(|node| node.status.as_ref()?.allocatable.as_ref());
        Facts {
            pod_ips: pod_ips.iter().map(ToString::to_string).collect(),
            host_ips: self.network.node_addresses().iter().map(ToString::to_string).collect(),
            node_cpu_milli: amount(allocatable, "cpu").map_or(self.amounts.cpus * 1000, |cpu| cpu.milli_value()),
            node_memory: amount(allocatable, "memory").map_or(self.amounts.memory, |memory| memory.value()),
            node_storage: amount(allocatable, "ephemeral-storage").map_or(0, |storage| storage.value()),
        }
    }

    /// How pods find names: by the Service for it, wherever that leads.
    pub(crate) fn cluster_dns(&self) -> ClusterDns {
        let (namespace, name) = dns::SERVICE;
        let service = self.services.get(&(namespace.to_owned(), name.to_owned()));
        let addresses = service.as_ref().and_then(|service| service.spec.as_ref()?.cluster_ips.as_ref());
        let servers = addresses.into_iter().flatten().filter_map(|address| address.parse().ok()).collect();
        ClusterDns { domain: self.config.cluster_domain.clone(), servers }
    }
}

/// All Services of the cluster, for what pods are told of them.
#[derive(Clone, Default)]
pub(crate) struct Services {
    known: Arc<RwLock<ByName>>,
    /// Cancelled once all of them are here.
    listed: CancellationToken,
}

/// Namespace and name to the Service.
type ByName = BTreeMap<(String, String), Arc<Service>>;

impl Services {
    /// Takes over a change.
    pub(crate) fn apply(&self, change: Change<Service>) {
        let key = |service: &Service| {
            let metadata = &service.metadata;
            (metadata.namespace.clone().unwrap_or_default(), metadata.name.clone().unwrap_or_default())
        };
        match change {
            Change::Reset(all) => {
                *self.known.write() = all.into_iter().map(|service| (key(&service), Arc::new(service))).collect();
                self.listed.cancel();
            }
            Change::Applied(service) => {
                self.known.write().insert(key(&service), Arc::new(service));
            }
            Change::Deleted(service) => {
                self.known.write().remove(&key(&service));
            }
        }
    }

    /// Waits until all of them are here: a pod is told of them once.
    pub(crate) async fn listed(&self) {
        self.listed.cancelled().await;
    }

    /// The one of this namespace and name.
    pub(crate) fn get(&self, key: &(String, String)) -> Option<Arc<Service>> {
        self.known.read().get(key).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Service>> {
        self.known.read().values().cloned().collect()
    }
}

//! The cluster's Services, as the service proxy has received them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use client::changes::Change;
use k8s_openapi::api::core::v1::Service;
use parking_lot::RwLock;
use tokio_util::sync::CancellationToken;

/// The Service by which pods find names.
pub(crate) const DNS_SERVICE: (&str, &str) = ("kube-system", "kube-dns");
/// Where pods ask.
pub(crate) const DNS_PORT: u16 = 53;

/// All Services of the cluster, for what pods are told of them.
#[derive(Clone, Default)]
pub struct Services {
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
    pub async fn listed(&self) {
        self.listed.cancelled().await;
    }

    /// The one of this namespace and name.
    pub(crate) fn get(&self, key: &(String, String)) -> Option<Arc<Service>> {
        self.known.read().get(key).cloned()
    }

    /// The cluster IPs of the DNS Service, wherever it leads.
    pub fn dns_servers(&self) -> Vec<IpAddr> {
        let (namespace, name) = DNS_SERVICE;
        let service = self.get(&(namespace.to_owned(), name.to_owned()));
        let addresses = service.as_ref().and_then(|service| service.spec.as_ref()?.cluster_ips.as_ref());
        addresses.into_iter().flatten().filter_map(|address| address.parse().ok()).collect()
    }

    /// All of them, by namespace and name.
    pub fn all(&self) -> Vec<Arc<Service>> {
        self.known.read().values().cloned().collect()
    }
}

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
/// The Service by which pods reach the API.
const API_SERVICE: (&str, &str) = ("default", "kubernetes");
/// Where pods ask.
pub(crate) const DNS_PORT: u16 = 53;

/// All Services of the cluster, for what pods are told of them.
#[derive(Clone, Default)]
pub struct Services {
    known: Arc<RwLock<ByName>>,
    /// The last versions of the two built-in Services. A deleted one comes back at its address, and a pod is told only once.
    built_in: Arc<RwLock<ByName>>,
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
        for (namespace, name) in [API_SERVICE, DNS_SERVICE] {
            let key = (namespace.to_owned(), name.to_owned());
            if let Some(service) = self.get(&key) {
                self.built_in.write().insert(key, service);
            }
        }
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
        cluster_ips(service.as_deref())
    }

    /// The same for a new pod, which gets the last known ones while the Service is missing.
    pub fn dns_servers_for_pods(&self) -> Vec<IpAddr> {
        cluster_ips(self.last_known(DNS_SERVICE).as_deref())
    }

    /// For a new pod: the last known Service of the API, and then [`Self::all`], which may have it again.
    pub fn all_for_pods(&self) -> Vec<Arc<Service>> {
        self.last_known(API_SERVICE).into_iter().chain(self.all()).collect()
    }

    fn last_known(&self, (namespace, name): (&str, &str)) -> Option<Arc<Service>> {
        let key = (namespace.to_owned(), name.to_owned());
        self.get(&key).or_else(|| self.built_in.read().get(&key).cloned())
    }

    /// All of them, by namespace and name.
    pub fn all(&self) -> Vec<Arc<Service>> {
        self.known.read().values().cloned().collect()
    }
}

fn cluster_ips(service: Option<&Service>) -> Vec<IpAddr> {
    let addresses = service.and_then(|service| service.spec.as_ref()?.cluster_ips.as_ref());
    addresses.into_iter().flatten().filter_map(|address| address.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn new_pods_are_told_of_built_in_services_that_are_missing() {
        let service = |(namespace, name): (&str, &str), address: &str| -> Service {
            let metadata = json!({ "namespace": namespace, "name": name });
            serde_json::from_value(json!({ "metadata": metadata, "spec": { "clusterIPs": [address] } })).unwrap()
        };
        let (services, api) = (Services::default(), service(API_SERVICE, "10.96.0.1"));
        let all = vec![api.clone(), service(DNS_SERVICE, "10.96.0.10"), service(("default", "web"), "10.96.0.7")];
        services.apply(Change::Reset(all.clone()));
        all.into_iter().for_each(|service| services.apply(Change::Deleted(service)));
        assert!(services.dns_servers().is_empty());
        assert_eq!(services.dns_servers_for_pods(), [IpAddr::from([10, 96, 0, 10])]);
        assert_eq!(services.all_for_pods(), [Arc::new(api)]);
        services.apply(Change::Applied(service(DNS_SERVICE, "10.96.0.11")));
        assert_eq!(services.dns_servers_for_pods(), [IpAddr::from([10, 96, 0, 11])]);
    }
}

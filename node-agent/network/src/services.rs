//! The cluster's Services, as the service proxy has received them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use client::built_in::Disabled;
use client::changes::Change;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::tasks::send_if_changed;

/// The Service by which pods find names.
pub(crate) const DNS_SERVICE: (&str, &str) = ("kube-system", "kube-dns");
/// The Service by which pods reach the API.
const API_SERVICE: (&str, &str) = ("default", "kubernetes");
/// Its annotation with the masters' `--disable`.
const DISABLED: &str = "kontiki.io/disabled";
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
    /// The agent's `--cluster-dns`.
    chosen_dns: Vec<IpAddr>,
    /// With `--disable coredns`.
    is_dns_disabled: bool,
    /// `None` until the API's Service has been seen.
    disabled_by_masters: watch::Sender<Option<Disabled>>,
}

/// Namespace and name to the Service.
type ByName = BTreeMap<(String, String), Arc<Service>>;

impl Services {
    /// Without any yet. New pods get `chosen_dns` as their name servers, unless that is empty.
    pub fn new(chosen_dns: Vec<IpAddr>, is_dns_disabled: bool) -> Self {
        Self { chosen_dns, is_dns_disabled, ..Self::default() }
    }

    /// Takes over a change.
    pub(crate) fn apply(&self, change: Change<Service>) {
        for (role, service) in [(API_SERVICE, self.get(&owned(API_SERVICE))), (DNS_SERVICE, self.dns_service())] {
            if let Some(service) = service {
                self.built_in.write().insert(owned(role), service);
            }
        }
        match change {
            Change::Reset(all) => {
                *self.known.write() =
                    all.into_iter().map(|service| (key(&service.metadata), Arc::new(service))).collect();
                self.listed.cancel();
            }
            Change::Applied(service) => {
                self.known.write().insert(key(&service.metadata), Arc::new(service));
            }
            Change::Deleted(service) => {
                self.known.write().remove(&key(&service.metadata));
            }
        }
        if let Some(api) = self.get(&owned(API_SERVICE)) {
            let list = api.metadata.annotations.as_ref().and_then(|all| all.get(DISABLED)).map_or("", String::as_str);
            // A later release may know more names.
            let now = Some(Disabled::union(&Vec::from_iter(list.split(',').filter_map(|name| name.parse().ok()))));
            send_if_changed(&self.disabled_by_masters, now);
        }
    }

    /// What the leading master has disabled, once that is known.
    pub fn disabled_by_masters(&self) -> watch::Receiver<Option<Disabled>> {
        self.disabled_by_masters.subscribe()
    }

    /// Waits until all of them are here: a pod is told of them once.
    pub async fn listed(&self) {
        self.listed.cancelled().await;
    }

    /// The one of this namespace and name.
    pub(crate) fn get(&self, key: &(String, String)) -> Option<Arc<Service>> {
        self.known.read().get(key).cloned()
    }

    /// Where pods ask for names: at the chosen addresses, or at the cluster IPs of the DNS Service, wherever it leads.
    pub fn dns_servers(&self) -> Vec<IpAddr> {
        if self.chosen_dns.is_empty() { cluster_ips(self.dns_service().as_deref()) } else { self.chosen_dns.clone() }
    }

    /// The same for a new pod. While the Service is missing, it gets the address at which that is expected.
    pub fn dns_servers_for_pods(&self) -> Vec<IpAddr> {
        match self.dns_servers() {
            servers if !servers.is_empty() => servers,
            _ if self.is_dns_disabled => Vec::from_iter(self.usual_dns_address()),
            _ => cluster_ips(self.last_known(DNS_SERVICE).as_deref()),
        }
    }

    /// `kube-dns`, or else a Service of its namespace that serves DNS at the usual address.
    fn dns_service(&self) -> Option<Arc<Service>> {
        self.get(&owned(DNS_SERVICE)).or_else(|| {
            let (usual, known) = (self.usual_dns_address()?, self.known.read());
            let beside = known.range(owned((DNS_SERVICE.0, ""))..).take_while(|(key, _)| key.0 == DNS_SERVICE.0);
            let stands_in = |service: &&Arc<Service>| {
                let mut ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
                ports.any(|port| port.port == i32::from(DNS_PORT)) && cluster_ips(Some(service)).contains(&usual)
            };
            beside.map(|(_, service)| service).find(stands_in).cloned()
        })
    }

    /// The tenth of the Service range, whose first is the API's.
    fn usual_dns_address(&self) -> Option<IpAddr> {
        Some(match cluster_ips(self.last_known(API_SERVICE).as_deref()).first()? {
            IpAddr::V4(first) => IpAddr::V4(first.to_bits().checked_add(9)?.into()),
            IpAddr::V6(first) => IpAddr::V6(first.to_bits().checked_add(9)?.into()),
        })
    }

    /// For a new pod: the last known Service of the API, and then [`Self::all`], which may have it again.
    pub fn all_for_pods(&self) -> Vec<Arc<Service>> {
        self.last_known(API_SERVICE).into_iter().chain(self.all()).collect()
    }

    fn last_known(&self, role: (&str, &str)) -> Option<Arc<Service>> {
        let key = owned(role);
        self.get(&key).or_else(|| self.built_in.read().get(&key).cloned())
    }

    /// All of them, by namespace and name.
    pub fn all(&self) -> Vec<Arc<Service>> {
        self.known.read().values().cloned().collect()
    }
}

fn owned((namespace, name): (&str, &str)) -> (String, String) {
    (namespace.to_owned(), name.to_owned())
}

pub(crate) fn cluster_ips(service: Option<&Service>) -> Vec<IpAddr> {
    let addresses = service.and_then(|service| service.spec.as_ref()?.cluster_ips.as_ref());
    addresses.into_iter().flatten().filter_map(|address| address.parse().ok()).collect()
}

/// The namespace and the name of an object.
pub(crate) fn key(metadata: &ObjectMeta) -> (String, String) {
    (metadata.namespace.clone().unwrap_or_default(), metadata.name.clone().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn service((namespace, name): (&str, &str), address: &str) -> Service {
        let spec = json!({ "clusterIPs": [address], "ports": [{ "port": 53 }] });
        serde_json::from_value(json!({ "metadata": { "namespace": namespace, "name": name }, "spec": spec })).unwrap()
    }

    #[test]
    fn another_dns_server_is_expected_at_the_usual_address() {
        let (usual, chosen) = ([IpAddr::from([10, 43, 0, 10])], vec![IpAddr::from([169, 254, 20, 10])]);
        let all = || vec![service(API_SERVICE, "10.43.0.1"), service(("a", "dns"), "10.43.0.10")];
        let [disabled, enabled, told] =
            [Services::new(Vec::new(), true), Services::default(), Services::new(chosen.clone(), false)];
        [&disabled, &enabled, &told].iter().for_each(|services| services.apply(Change::Reset(all())));
        assert_eq!(disabled.dns_servers_for_pods(), usual);
        assert!(disabled.dns_servers().is_empty() && enabled.dns_servers_for_pods().is_empty());
        assert_eq!(told.dns_servers_for_pods(), chosen);
        let coredns = service(("kube-system", "coredns"), "10.43.0.10");
        enabled.apply(Change::Applied(coredns.clone()));
        assert_eq!(enabled.dns_servers(), usual);
        enabled.apply(Change::Deleted(coredns));
        assert_eq!(enabled.dns_servers_for_pods(), usual);
    }

    #[test]
    fn the_masters_flags_are_read_from_the_apis_service() {
        let (services, mut api) = (Services::default(), service(API_SERVICE, "10.96.0.1"));
        let known = services.disabled_by_masters();
        assert_eq!(*known.borrow(), None);
        services.apply(Change::Reset(vec![api.clone()]));
        assert_eq!(*known.borrow(), Some(Disabled::default()));
        api.metadata.annotations = Some([(DISABLED.to_owned(), "helm,later,coredns".to_owned())].into());
        services.apply(Change::Applied(api));
        assert_eq!(*known.borrow(), "helm,coredns".parse().ok());
    }

    #[test]
    fn new_pods_are_told_of_built_in_services_that_are_missing() {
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

//! What Ingresses, Gateways and routes refer to: whom a change concerns, and lookups for translation.

use std::cell::RefCell;
use std::collections::BTreeMap;

use ::ingress::translation::Cluster;
use apimachinery::collect::CollectMap as _;
use bytes::Bytes;
use client::{Key, Resource};

use crate::framework::Occurrence;
use crate::framework::caches::Caches;
use crate::framework::caches::references::term;
use crate::framework::caches::resources::{CONFIG_MAPS, ENDPOINT_SLICES, NAMESPACES, SECRETS, SERVICES};

const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";

/// The terms of those whom a change of a Service, an EndpointSlice or a Secret concerns.
pub(crate) fn touched_terms(occurrence: &Occurrence<'_>) -> Vec<String> {
    let Key { namespace, name } = occurrence.key;
    if *occurrence.resource != ENDPOINT_SLICES {
        return vec![term(if *occurrence.resource == SECRETS { "Secret" } else { "Service" }, namespace, name)];
    }
    let services = occurrence.both().filter_map(|slice| slice.object.header().label(SERVICE_NAME_LABEL));
    let mut terms: Vec<String> = services.map(|service| term("Service", namespace, service)).collect();
    terms.dedup();
    terms
}

/// The EndpointSlices of one namespace, by Service.
type Slices = BTreeMap<String, Vec<Bytes>>;

/// The caches, as one translation sees them.
pub(crate) struct CachedCluster<'a> {
    caches: &'a Caches,
    /// Each namespace is read once, however many of its Services are backends.
    slices: RefCell<BTreeMap<String, Slices>>,
}

impl<'a> CachedCluster<'a> {
    pub(crate) fn new(caches: &'a Caches) -> Self {
        Self { caches, slices: RefCell::default() }
    }

    fn json(&self, resource: &Resource, namespace: &str, name: &str) -> Option<Bytes> {
        Some(self.caches.get(resource, &Key::new(namespace, name))?.object.json().clone())
    }

    fn slices_in(&self, namespace: &str) -> Slices {
        let mut slices = Slices::new();
        for entry in self.caches.of(&ENDPOINT_SLICES).in_namespace(namespace) {
            if let Some(service) = entry.object.header().label(SERVICE_NAME_LABEL) {
                slices.entry(service.to_owned()).or_default().push(entry.object.json().clone());
            }
        }
        slices
    }
}

impl Cluster for CachedCluster<'_> {
    fn service(&self, namespace: &str, name: &str) -> Option<Bytes> {
        self.json(&SERVICES, namespace, name)
    }

    fn endpoint_slices(&self, namespace: &str, service: &str) -> Vec<Bytes> {
        let mut known = self.slices.borrow_mut();
        let slices = known.entry(namespace.to_owned()).or_insert_with(|| self.slices_in(namespace));
        slices.get(service).cloned().unwrap_or_default()
    }

    fn secret(&self, namespace: &str, name: &str) -> Option<Bytes> {
        self.json(&SECRETS, namespace, name)
    }

    fn config_map(&self, namespace: &str, name: &str) -> Option<Bytes> {
        self.json(&CONFIG_MAPS, namespace, name)
    }

    fn namespace_labels(&self, name: &str) -> BTreeMap<String, String> {
        let entry = self.caches.named(&NAMESPACES, name);
        let labels = entry.iter().flat_map(|entry| entry.object.header().labels.iter());
        labels.map(|(key, value)| (key.to_string(), value.to_string())).collect_map()
    }
}

//! Indexes of ResourceClaims, ResourceSlices and the pods that name claims.

use std::sync::LazyLock;

use client::cache::Entry;
use client::resource_claims::{PodClaim, RESOURCE_CLAIMS};
use client::{Key, Resource};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::resource::v1::{
    DeviceRequestAllocationResult, ResourceClaim, ResourceClaimConsumerReference, ResourceSlice,
};
use memchr::memmem::Finder;

use super::resources::PODS;
use super::{Cached, Caches, Digest, decode};

/// A pod whose JSON lacks this is not decoded.
static CLAIMS_FIELD: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new("\"resourceClaims\":"));
const ALLOCATED: &str = "allocated";

fn claim_term(namespace: &str, name: &str) -> String {
    format!("resource claim {namespace}/{name}")
}

fn template_term(namespace: &str, name: &str) -> String {
    format!("claim template {namespace}/{name}")
}

fn pool_term(driver: &str, pool: &str) -> String {
    format!("pool {driver}/{pool}")
}

fn consumer_term(uid: &str) -> String {
    ["reserved for ", uid].concat()
}

pub(crate) fn may_have_claims(pod: &Entry<Digest>) -> bool {
    CLAIMS_FIELD.find(pod.object.json()).is_some()
}

/// The devices of a claim.
pub(crate) fn results(claim: &ResourceClaim) -> &[DeviceRequestAllocationResult] {
    let allocation = claim.status.as_ref().and_then(|status| status.allocation.as_ref());
    allocation.and_then(|allocation| allocation.devices.as_ref()?.results.as_deref()).unwrap_or_default()
}

pub(crate) fn is_allocated(claim: &ResourceClaim) -> bool {
    claim.status.as_ref().is_some_and(|status| status.allocation.is_some())
}

pub(crate) fn consumers(claim: &ResourceClaim) -> &[ResourceClaimConsumerReference] {
    claim.status.as_ref().and_then(|status| status.reserved_for.as_deref()).unwrap_or_default()
}

pub(super) fn pod_terms(entry: &Entry<Digest>) -> Vec<String> {
    let Some(pod) = may_have_claims(entry).then(|| decode::<Pod>(entry)).flatten() else { return Vec::new() };
    let (namespace, mut terms) = (&entry.object.header().namespace, Vec::new());
    for wanted in pod.spec.iter().flat_map(|spec| spec.resource_claims.iter().flatten()) {
        if let Some(PodClaim::Named(name) | PodClaim::Generated(name)) = PodClaim::of(wanted, pod.status.as_ref()) {
            terms.push(claim_term(namespace, &name));
        }
        terms.extend(wanted.resource_claim_template_name.iter().map(|name| template_term(namespace, name)));
    }
    distinct(terms)
}

pub(super) fn claim_terms(entry: &Entry<Digest>) -> Vec<String> {
    let Some(claim) = decode::<ResourceClaim>(entry) else { return Vec::new() };
    let pools = results(&claim).iter().map(|result| pool_term(&result.driver, &result.pool));
    let consumers = consumers(&claim).iter().map(|consumer| consumer_term(&consumer.uid));
    distinct(pools.chain(consumers).chain(is_allocated(&claim).then(|| ALLOCATED.to_owned())).collect())
}

pub(super) fn slice_terms(entry: &Entry<Digest>) -> Vec<String> {
    let slice = decode::<ResourceSlice>(entry);
    slice.iter().map(|slice| pool_term(&slice.spec.driver, &slice.spec.pool.name)).collect()
}

fn distinct(mut terms: Vec<String>) -> Vec<String> {
    terms.sort_unstable();
    terms.dedup();
    terms
}

impl Caches {
    pub(crate) fn pods_naming_resource_claim(&self, claim: &Key) -> Vec<Cached> {
        self.of(&PODS).by_term(&claim_term(&claim.namespace, &claim.name))
    }

    pub(crate) fn pods_naming_claim_template(&self, template: &Key) -> Vec<Cached> {
        self.of(&PODS).by_term(&template_term(&template.namespace, &template.name))
    }

    pub(crate) fn resource_claims_reserved_for(&self, uid: &str) -> Vec<Cached> {
        self.of(&RESOURCE_CLAIMS).by_term(&consumer_term(uid))
    }

    pub(crate) fn allocated_resource_claims(&self) -> Vec<Cached> {
        self.of(&RESOURCE_CLAIMS).by_term(ALLOCATED)
    }

    /// The slices of a pool, or the claims that have devices of it.
    pub(crate) fn in_pool(&self, resource: &Resource, driver: &str, pool: &str) -> Vec<Cached> {
        self.of(resource).by_term(&pool_term(driver, pool))
    }
}

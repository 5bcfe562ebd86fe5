//! What the caches of pods, Services and disruption budgets keep beside each object.

use apimachinery::stored::StoredObject;
use client::Resource;
use client::matching::label_selector;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use serde::Deserialize;

use super::Digest;
use super::resources::{POD_DISRUPTION_BUDGETS, PODS, SERVICES};
use crate::meta::Strings;
use crate::pod_digest::PodDigest;

pub(super) fn digest_of(resource: &Resource) -> fn(&StoredObject) -> Digest {
    match () {
        () if *resource == PODS => of_pod,
        () if *resource == SERVICES => of_service,
        () if *resource == POD_DISRUPTION_BUDGETS => of_budget,
        () => |_| Digest::None,
    }
}

/// A pod that is missing from the cache would be replaced without end, so even a panic gives a digest.
fn of_pod(pod: &StoredObject) -> Digest {
    Digest::Pod(client::panics::guard("a cache", pod, || PodDigest::of(pod)).unwrap_or_default())
}

/// The little of a Service that says whether it selects a pod.
#[derive(Deserialize)]
struct Selecting {
    spec: Option<SelectingSpec>,
}

#[derive(Deserialize)]
struct SelectingSpec {
    selector: Option<Strings>,
}

/// What the cache of Services keeps of each.
fn of_service(service: &StoredObject) -> Digest {
    match client::cache::decode::<Selecting>(service) {
        Ok(service) => Digest::Selector(service.spec.and_then(|spec| spec.selector).unwrap_or_default()),
        Err(error) => {
            tracing::error!(name = %service.header().name, %error, "a Service could not be read");
            Digest::Selector(Strings::default())
        }
    }
}

/// What the cache of budgets keeps of each.
fn of_budget(budget: &StoredObject) -> Digest {
    match client::cache::decode::<PodDisruptionBudget>(budget) {
        Ok(budget) => {
            let selector = budget.spec.and_then(|spec| spec.selector);
            Digest::Budget(selector.and_then(|selector| label_selector(&selector)))
        }
        Err(error) => {
            tracing::error!(name = %budget.header().name, %error, "a disruption budget could not be read");
            Digest::Budget(None)
        }
    }
}

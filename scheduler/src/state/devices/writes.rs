//! What the scheduler writes to ResourceClaims, and to a pod about the claim for its extended resources.

use client::Key;
use client::resource_claims::{FINALIZER, consumer};
use k8s_openapi::api::resource::v1::AllocationResult;
use serde_json::{Value, json};

use crate::facts::devices::ResourceClaim;
use crate::plugins::dynamic_resources::{ExtendedClaim, Release};

/// On the claim for a pod's extended resources.
const EXTENDED: &str = "resource.kubernetes.io/extended-resource-claim";

#[derive(Debug)]
pub(crate) struct ClaimWrite {
    pub(crate) action: ClaimAction,
    /// That of the claim, or of the pod for [`ClaimAction::PodStatus`].
    pub(crate) key: Key,
    /// The revision of the claim that it is for; 0 for any.
    pub(crate) revision: i64,
    pub(crate) body: Value,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClaimAction {
    Create,
    /// A merge patch that adds the finalizer.
    Protect,
    /// A merge patch of the status. It lacks the time.
    Allocate,
    /// A strategic patch of the status, so that the pods that share a claim do not conflict.
    Reserve,
    /// A merge patch of the status.
    Release,
    Delete,
    /// A merge patch of the pod's status.
    PodStatus,
}

/// What became of a write.
#[derive(Debug)]
pub(crate) enum ClaimOutcome {
    /// With the object's new revision.
    Applied(i64),
    /// It was not written, because the cache was behind or the server busy.
    Conflict,
    Refused(String),
    /// It may have been written, or may still be.
    Uncertain(String),
}

impl ClaimWrite {
    pub(super) fn create(pod: &Key, uid: &str, claim: &ExtendedClaim) -> Self {
        let requests = claim.spec.requests.iter().flatten().map(|request| {
            let exactly =
                json!({"deviceClassName": request.class, "allocationMode": "ExactCount", "count": request.count});
            json!({"name": request.name, "exactly": exactly})
        });
        let requests: Vec<Value> = requests.collect();
        let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": &*pod.name, "uid": uid, "controller": true});
        let body = json!({
            "apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim",
            "metadata": {
                "namespace": &*claim.key.namespace, "name": &*claim.key.name, "ownerReferences": [owner],
                "annotations": {EXTENDED: "true"}, "finalizers": [FINALIZER],
            },
            "spec": {"devices": {"requests": requests}},
        });
        Self { action: ClaimAction::Create, key: claim.key.clone(), revision: 0, body }
    }

    pub(super) fn protect(claim: &ResourceClaim) -> Self {
        let finalizers: Vec<&str> = claim.finalizers.iter().map(String::as_str).chain([FINALIZER]).collect();
        let body = json!({"metadata": {"resourceVersion": claim.revision.to_string(), "finalizers": finalizers}});
        Self { action: ClaimAction::Protect, key: claim.key.clone(), revision: claim.revision, body }
    }

    pub(super) fn allocate(claim: &ResourceClaim, allocation: &AllocationResult, pod: &Key, uid: &str) -> Self {
        let status = json!({"allocation": allocation, "reservedFor": [consumer(&pod.name, uid)]});
        Self::at_revision(ClaimAction::Allocate, claim, &status)
    }

    pub(super) fn reserve(claim: &ResourceClaim, pod: &Key, uid: &str) -> Self {
        let body = json!({"metadata": {"uid": &*claim.uid}, "status": {"reservedFor": [consumer(&pod.name, uid)]}});
        Self { action: ClaimAction::Reserve, key: claim.key.clone(), revision: 0, body }
    }

    /// Names the claim for the pod's extended resources in its status, or with `None` takes it out.
    pub(super) fn announce(pod: &Key, uid: &str, claim: Option<&ExtendedClaim>) -> Self {
        let status =
            claim.map(|claim| json!({"resourceClaimName": &*claim.key.name, "requestMappings": claim.mappings}));
        let body = json!({"metadata": {"uid": uid}, "status": {"extendedResourceClaimStatus": status}});
        Self { action: ClaimAction::PodStatus, key: pod.clone(), revision: 0, body }
    }

    /// In this order, and none after one that has failed.
    pub(super) fn release(release: &Release, pod: &Key, uid: &str) -> Vec<Self> {
        let (claim, mut writes) = (&*release.claim, Vec::new());
        if claim.is_reserved_for(uid) || (release.deallocate && claim.allocation.is_some()) {
            writes.extend(release.delete.then(|| Self::announce(pod, uid, None)));
            let others: Vec<_> = claim.consumers.iter().filter(|consumer| consumer.uid != uid).collect();
            let status = match release.deallocate {
                true => json!({"allocation": null, "reservedFor": null, "devices": null}),
                false => json!({"reservedFor": others}),
            };
            writes.push(Self::at_revision(ClaimAction::Release, claim, &status));
        }
        if release.delete && !claim.deleting {
            let body = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": &*claim.uid}});
            writes.push(Self { action: ClaimAction::Delete, key: claim.key.clone(), revision: 0, body });
        }
        writes
    }

    fn at_revision(action: ClaimAction, claim: &ResourceClaim, status: &Value) -> Self {
        let body = json!({"metadata": {"resourceVersion": claim.revision.to_string()}, "status": status});
        Self { action, key: claim.key.clone(), revision: claim.revision, body }
    }
}

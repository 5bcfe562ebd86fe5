//! Corrects the endpoints of Services by what nodes know of their pods and the API does not.
//!
//! An EndpointSlice follows a pod's readiness only through a master. So each node applies its own pods' readiness at once, and
//! [`crate::reachability`] passes it on to the other nodes.

use std::borrow::Cow;
use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use sha2::{Digest as _, Sha256};

/// Only in these slices does readiness mean that of the pod.
const MANAGED_BY: (&str, &str) = ("endpointslice.kubernetes.io/managed-by", "endpointslice-controller.k8s.io");

/// Identifies a pod within its node: the start of its UID's digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodId(pub(crate) [u8; 8]);

impl PodId {
    /// Of the pod with this UID.
    pub fn of(uid: &str) -> Self {
        Self(Sha256::digest(uid).first_chunk().copied().unwrap_or_default())
    }
}

/// The readiness of those pods of one node for which the API may be out of date.
pub type ReadinessOverrides = BTreeMap<PodId, bool>;
/// By the name of the node. No entry is empty.
pub(crate) type ByNode = BTreeMap<String, ReadinessOverrides>;

/// The slice of `service` with the overrides applied.
pub(crate) fn correct<'a>(service: &Service, slice: &'a EndpointSlice, known: &ByNode) -> Cow<'a, EndpointSlice> {
    let mut corrected = Cow::Borrowed(slice);
    let manager = || slice.metadata.labels.as_ref()?.get(MANAGED_BY.0);
    if known.is_empty() || manager().is_none_or(|manager| manager != MANAGED_BY.1) {
        return corrected;
    }
    let lists_all = service.spec.as_ref().is_some_and(|spec| spec.publish_not_ready_addresses == Some(true));
    for (index, endpoint) in slice.endpoints.iter().flatten().enumerate() {
        let Some(is_ready) = readiness(endpoint, known) else { continue };
        let Some(endpoint) = corrected.to_mut().endpoints.iter_mut().flatten().nth(index) else { continue };
        let conditions = endpoint.conditions.get_or_insert_default();
        conditions.serving = Some(is_ready);
        conditions.ready = Some(lists_all || (is_ready && conditions.terminating != Some(true)));
    }
    corrected
}

fn readiness(endpoint: &Endpoint, known: &ByNode) -> Option<bool> {
    let of_node = known.get(endpoint.node_name.as_ref()?)?;
    of_node.get(&PodId::of(endpoint.target_ref.as_ref()?.uid.as_ref()?)).copied()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The readiness of the pods a and b on n1 and c on n2, when n1 says that a and c are not ready and b is.
    fn ready(spec: &Value, manager: &str, conditions: &Value) -> Vec<bool> {
        let endpoint = |(uid, node)| json!({ "addresses": [], "nodeName": node, "targetRef": { "uid": uid }, "conditions": conditions });
        let endpoints = [("a", "n1"), ("b", "n1"), ("c", "n2")].map(endpoint);
        let metadata = json!({ "labels": { MANAGED_BY.0: manager } });
        let slice = json!({ "metadata": metadata, "addressType": "IPv4", "endpoints": endpoints });
        let slice: EndpointSlice = serde_json::from_value(slice).unwrap();
        let said = [("a", false), ("b", true), ("c", false)].map(|(uid, is_ready)| (PodId::of(uid), is_ready));
        let service = serde_json::from_value(json!({ "spec": spec })).unwrap();
        let corrected = correct(&service, &slice, &[("n1".to_owned(), said.into())].into());
        corrected.endpoints.iter().flatten().map(|it| it.conditions.as_ref().unwrap().ready.unwrap()).collect()
    }

    #[test]
    fn a_node_corrects_only_its_own_pods_in_slices_that_follow_pods() {
        let (plain, yes, no) = (json!({}), json!({ "ready": true }), json!({ "ready": false }));
        assert_eq!(ready(&plain, MANAGED_BY.1, &yes), [false, true, true]);
        assert_eq!(ready(&plain, MANAGED_BY.1, &no), [false, true, false]);
        assert_eq!(ready(&plain, MANAGED_BY.1, &json!({ "ready": false, "terminating": true })), [false; 3]);
        assert_eq!(ready(&json!({ "publishNotReadyAddresses": true }), MANAGED_BY.1, &yes), [true; 3]);
        assert_eq!(ready(&plain, "another-controller", &yes), [true; 3]);
    }
}

//! What a node may do to pods: create mirror pods of its own, report the status of its pods, and delete them.

use api::Object;
use serde_json::Value;

use super::{Change, Operation, PROXY_LABEL, require};
use crate::{
    admission::json_of,
    authorization::node::references::{self, MIRROR, items, projections},
    error::Result,
};

/// The scheduler and the controllers write these, and they decide which ResourceClaims the node may read.
const CLAIM_STATUSES: [(&str, &str); 3] = [
    ("status.resourceClaimStatuses", "resource claim statuses"),
    ("status.extendedResourceClaimStatus", "extended resource claim status"),
    ("status.nodeAllocatableResourceClaimStatuses", "node allocatable resource claim statuses"),
];

pub(super) fn admit(change: &Change<'_>, object: Option<&Object>, node: &str) -> Result<()> {
    let is_bound = change.old.or(object).is_some_and(|pod| pod.str_at("spec.nodeName") == node);
    let bound = |deed: &str| {
        require(change, is_bound, format_args!("node \"{node}\" can only {deed} pods with spec.nodeName set to itself"))
    };
    match (change.operation, change.subresource, object, change.old) {
        (Operation::Create, "", Some(pod), _) => {
            let why =
                format_args!("pod does not have \"{MIRROR}\" annotation, node \"{node}\" can only create mirror pods");
            require(change, pod.annotation(MIRROR).is_some(), why)?;
            bound("create")?;
            let pod = json_of(pod)?;
            owned_by_node(change, &pod, node)?;
            // The proxy's Service would select it.
            let why = format_args!("node \"{node}\" can not create pods with the label {PROXY_LABEL}");
            require(change, pod["metadata"]["labels"][PROXY_LABEL].is_null(), why)?;
            let what = api_reference(&pod);
            let why = format_args!("node \"{node}\" can not create pods that reference {}", what.unwrap_or_default());
            require(change, what.is_none(), why)
        }
        (Operation::Update, "status", Some(new), Some(old)) => {
            bound("update pod status for")?;
            let why = format_args!("node \"{node}\" cannot update labels through pod status");
            require(change, new.labels() == old.labels(), why)?;
            CLAIM_STATUSES.into_iter().try_for_each(|(path, what)| {
                require(change, new.at(path) == old.at(path), format_args!("node \"{node}\" cannot update {what}"))
            })
        }
        (Operation::Delete, "", ..) => bound("delete"),
        (Operation::Delete, "eviction", ..) => bound("evict"),
        _ => require(change, false, format_args!("node \"{node}\" can only create and delete mirror pods")),
    }
}

/// A mirror pod goes with its Node, and no controller takes it for one of its own.
fn owned_by_node(change: &Change<'_>, pod: &Value, node: &str) -> Result<()> {
    let with = |holds, what: &str| {
        require(
            change,
            holds,
            format_args!("node \"{node}\" can only create pods with {what} owner reference set to itself"),
        )
    };
    let owners = &pod["metadata"]["ownerReferences"];
    let owner = &owners[0];
    with(owners[1].is_null(), "a single")?;
    with(owner["apiVersion"] == "v1" && owner["kind"] == "Node" && owner["name"] == node, "an")?;
    with(owner["controller"] == true, "a controller")?;
    let why = format_args!("node \"{node}\" must not set blockOwnerDeletion on an owner reference");
    require(change, owner["blockOwnerDeletion"] != true, why)?;
    let stored = change.storage.lookup("", "nodes", "", node)?;
    let why = format_args!("node {node} UID mismatch: no Node has the UID of the owner reference");
    require(change, stored.is_some_and(|stored| owner["uid"] == *stored.header().uid), why)
}

/// A resource of the API that the pod depends on. A mirror pod stands for a file, and may depend on none.
fn api_reference(pod: &Value) -> Option<&'static str> {
    let named = ["serviceaccounts", "secrets", "configmaps", "persistentvolumeclaims"];
    let in_volume = |kind: &str| items(&pod["spec"]["volumes"]).any(|volume| volume[kind].is_object());
    let projected = |kind: &str| projections(pod).any(|source| source[kind].is_object());
    let others = [
        (items(&pod["spec"]["resourceClaims"]).next().is_some(), "resourceclaims"),
        (in_volume("csi"), "csidrivers (via CSI volumes)"),
        (in_volume("glusterfs"), "endpoints (via glusterFS volumes)"),
        (in_volume("ephemeral"), "persistentvolumeclaims (via ephemeral volumes)"),
        (projected("serviceAccountToken"), "serviceaccounts (via projected volumes)"),
        (projected("clusterTrustBundle"), "clustertrustbundles"),
        (projected("podCertificate"), "podcertificates"),
    ];
    let named = named.into_iter().find(|resource| !references::of_pod(pod, resource).is_empty());
    named.or_else(|| others.into_iter().find_map(|(found, what)| found.then_some(what)))
}

//! What a node may do to pods: create mirror pods of its own, report the status of its pods, and delete them.

use apimachinery::{
    Object,
    view::{Any, View as _, core::v1::Pod},
};

use super::{Change, Operation, PROXY_LABEL, require};
use crate::{
    access::authorization::node::references::{self, MIRROR, projections},
    error::Result,
};

/// The scheduler and the controllers write these, and they decide which ResourceClaims the node may read.
fn claim_statuses(pod: &Object) -> [(Any<'_>, &'static str); 3] {
    let status = Pod::of(pod).status();
    [
        (*status.resource_claim_statuses(), "resource claim statuses"),
        (*status.extended_resource_claim_status(), "extended resource claim status"),
        (*status.node_allocatable_resource_claim_statuses(), "node allocatable resource claim statuses"),
    ]
}

pub(super) fn admit(change: &Change<'_>, object: Option<&Object>, node: &str) -> Result<()> {
    let is_bound = change.old.or(object).is_some_and(|pod| Pod::like(pod).spec().node_name() == node);
    let bound = |deed: &str| {
        require(change, is_bound, format_args!("node \"{node}\" can only {deed} pods with spec.nodeName set to itself"))
    };
    match (change.operation, change.subresource, object, change.old) {
        (Operation::Create, "", Some(pod), _) => {
            let why =
                format_args!("pod does not have \"{MIRROR}\" annotation, node \"{node}\" can only create mirror pods");
            require(change, pod.annotation(MIRROR).is_some(), why)?;
            bound("create")?;
            let pod = Pod::of(pod);
            owned_by_node(change, pod, node)?;
            // The proxy's Service would select it.
            let why = format_args!("node \"{node}\" can not create pods with the label {PROXY_LABEL}");
            require(change, !pod.metadata().labels().contains_key(PROXY_LABEL), why)?;
            let what = api_reference(pod);
            let why = format_args!("node \"{node}\" can not create pods that reference {}", what.unwrap_or_default());
            require(change, what.is_none(), why)
        }
        (Operation::Update, "status", Some(new), Some(old)) => {
            bound("update pod status for")?;
            let why = format_args!("node \"{node}\" cannot update labels through pod status");
            require(change, new.labels() == old.labels(), why)?;
            claim_statuses(new).into_iter().zip(claim_statuses(old)).try_for_each(|((new, what), (old, _))| {
                require(change, new == old, format_args!("node \"{node}\" cannot update {what}"))
            })
        }
        (Operation::Delete, "", ..) => bound("delete"),
        (Operation::Delete, "eviction", ..) => bound("evict"),
        _ => require(change, false, format_args!("node \"{node}\" can only create and delete mirror pods")),
    }
}

/// A mirror pod goes with its Node, and no controller takes it for one of its own.
fn owned_by_node(change: &Change<'_>, pod: Pod<'_>, node: &str) -> Result<()> {
    let with = |holds, what: &str| {
        require(
            change,
            holds,
            format_args!("node \"{node}\" can only create pods with {what} owner reference set to itself"),
        )
    };
    let owners = pod.metadata().owner_references();
    let owner = owners.first().unwrap_or_default();
    with(owners.len() <= 1, "a single")?;
    with(owner.api_version() == "v1" && owner.kind() == "Node" && owner.name() == node, "an")?;
    with(owner.controller() == Some(true), "a controller")?;
    let why = format_args!("node \"{node}\" must not set blockOwnerDeletion on an owner reference");
    require(change, owner.block_owner_deletion() != Some(true), why)?;
    let stored = change.storage.lookup("", "nodes", "", node)?;
    let why = format_args!("node {node} UID mismatch: no Node has the UID of the owner reference");
    require(change, stored.is_some_and(|stored| *owner.uid() == *stored.header().uid), why)
}

/// A resource of the API that the pod depends on. A mirror pod stands for a file, and may depend on none.
fn api_reference(pod: Pod<'_>) -> Option<&'static str> {
    let named = ["serviceaccounts", "secrets", "configmaps", "persistentvolumeclaims"];
    let volumes = pod.spec().volumes();
    let others = [
        (!pod.spec().resource_claims().is_empty(), "resourceclaims"),
        (volumes.iter().any(|it| it.csi().is_set()), "csidrivers (via CSI volumes)"),
        (volumes.iter().any(|it| it.glusterfs().is_set()), "endpoints (via glusterFS volumes)"),
        (volumes.iter().any(|it| it.ephemeral().is_set()), "persistentvolumeclaims (via ephemeral volumes)"),
        (projections(pod).any(|it| it.service_account_token().is_set()), "serviceaccounts (via projected volumes)"),
        (projections(pod).any(|it| it.cluster_trust_bundle().is_set()), "clustertrustbundles"),
        (projections(pod).any(|it| it.pod_certificate().is_set()), "podcertificates"),
    ];
    let named = named.into_iter().find(|resource| !references::of_pod(pod, resource).is_empty());
    named.or_else(|| others.into_iter().find_map(|(found, what)| found.then_some(what)))
}

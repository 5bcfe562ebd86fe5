//! NodeRestriction: a node may change only its own Node, Lease and pods, and no field that could attract other pods to
//! it.

use std::collections::BTreeSet;

use apimachinery::{
    Object,
    view::{
        Any, Entries, Unstructured, View as _,
        core::v1::{Node, PersistentVolumeClaim},
        resource::v1::ResourceSlice,
    },
};
use kontiki_api::node_identity::is_own_label;

use super::{Change, Operation};
use crate::{
    access::authorization::node::LEASE_NAMESPACE,
    error::{Error, Result},
};

pub(crate) mod credentials;
mod pods;

/// What a node may change in a PersistentVolumeClaim.
const CLAIM_STATUS: [&str; 4] =
    ["status.capacity", "status.conditions", "status.allocatedResources", "status.allocatedResourceStatuses"];

apimachinery::view! {
    /// What gives a node work in the spec of its NodeStorage.
    struct StorageWork, StorageWorkMut {
        "tasks" tasks: Any<'a>,
        "delete" delete: Any<'a>,
    }
}

pub(super) fn admit(change: &Change<'_>, object: Option<&Object>) -> Result<()> {
    let Some(node) = change.user.node_name() else { return Ok(()) };
    if node.is_empty() {
        return Err(refuse(change, &format!("could not determine node from user \"{}\"", change.user.name)));
    }
    match (change.kind.group, change.kind.plural) {
        ("", "nodes") => own_node(change, object, node),
        ("", "pods") => pods::admit(change, object, node),
        ("", "persistentvolumeclaims") => claim_status(change, object, node),
        ("certificates.k8s.io", "podcertificaterequests") => credentials::admit_pod_certificate(change, object, node),
        ("certificates.k8s.io", "certificatesigningrequests") => {
            object.map_or(Ok(()), |request| credentials::admit_signing_request(change, request, node))
        }
        ("resource.k8s.io", "resourceslices") => {
            let own = object
                .into_iter()
                .chain(change.old)
                .all(|slice| ResourceSlice::like(slice).spec().node_name() == Some(node));
            require(
                change,
                own,
                format_args!("can only access ResourceSlice with the same NodeName as the requesting node"),
            )
        }
        ("coordination.k8s.io", "leases") => {
            let name = object.map_or(change.name, Object::name);
            let own = name == node && change.namespace == LEASE_NAMESPACE;
            require(change, own, format_args!("can only access its own lease"))
        }
        (kontiki_api::GROUP, "nodestorages") => {
            let is_own = object.map_or(change.name, Object::name) == node;
            let work = StorageWork::of(Unstructured::of(object).spec());
            let gives_work = change.subresource.is_empty() && (work.tasks().is_set() || work.delete().is_set());
            require(change, is_own && !gives_work, format_args!("can only create its own NodeStorage, without tasks"))
        }
        ("storage.k8s.io", "csinodes") => {
            let own = object.map_or(change.name, Object::name) == node;
            require(change, own, format_args!("can only access CSINode with the same name as the requesting node"))
        }
        _ => Ok(()),
    }
}

fn own_node(change: &Change<'_>, object: Option<&Object>, node: &str) -> Result<()> {
    let name = object.map(Object::name).filter(|name| !name.is_empty()).unwrap_or(change.name);
    if name != node {
        return Err(refuse(change, &format!("node \"{node}\" is not allowed to modify node \"{name}\"")));
    }
    if change.operation == Operation::Delete {
        return Err(refuse(change, &format!("node \"{node}\" cannot delete itself")));
    }
    let Some(new) = object.map(Node::of) else { return Ok(()) };
    let old = Node::of(change.old);
    let source = new.spec().config_source();
    if source.is_set() && source != old.spec().config_source() {
        return Err(refuse(change, &format!("node \"{node}\" is not allowed to set configSource")));
    }
    let forbidden = forbidden_labels(new.metadata().labels(), old.metadata().labels()).join(", ");
    let deed = if old.is_set() { "modify labels" } else { "set the following labels" };
    require(change, forbidden.is_empty(), format_args!("is not allowed to {deed}: {forbidden}"))?;
    if !old.is_set() {
        return Ok(());
    }
    for (what, is_same) in [
        ("taints", new.spec().taints().iter().eq(old.spec().taints())),
        ("ownerReferences", new.metadata().owner_references().iter().eq(old.metadata().owner_references())),
    ] {
        require(change, is_same, format_args!("node \"{node}\" is not allowed to modify {what}"))?;
    }
    Ok(())
}

/// Labels of Kubernetes' own that differ and that are not an agent's to set.
fn forbidden_labels<'a>(new: Entries<'a, &'a str>, old: Entries<'a, &'a str>) -> Vec<&'a str> {
    let changed = new.keys().chain(old.keys()).filter(|key| new.get(key) != old.get(key));
    let forbidden: BTreeSet<&str> = changed.filter(|key| !is_own_label(key)).collect();
    forbidden.into_iter().collect()
}

/// Marks the objects of a built-in proxy, and selects its pods.
pub(super) const PROXY_LABEL: &str = "kontiki.io/proxy";

/// A node reports the expansion of a volume, and changes nothing else of its claim.
fn claim_status(change: &Change<'_>, object: Option<&Object>, node: &str) -> Result<()> {
    let (Some(new), Some(old), "status") = (object, change.old, change.subresource) else {
        return Err(refuse(change, "may only update PVC status"));
    };
    let rest = |claim: &Object| {
        let mut body = claim.body.clone();
        let mut claim = PersistentVolumeClaim::edit(&mut body);
        claim.metadata().resource_version().unset();
        claim.metadata().managed_fields().unset();
        for path in CLAIM_STATUS {
            body.remove(path);
        }
        body
    };
    let why = format_args!("node \"{node}\" is not allowed to update fields other than {}", CLAIM_STATUS.join(", "));
    require(change, rest(new) == rest(old), why)
}

fn require(change: &Change<'_>, holds: bool, why: std::fmt::Arguments<'_>) -> Result<()> {
    if holds { Ok(()) } else { Err(refuse(change, &why.to_string())) }
}

fn refuse(change: &Change<'_>, why: &str) -> Error {
    change.forbidden(change.name, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_labels_that_change_are_forbidden() {
        let old = serde_json::json!({ "k8s.io/a": "1", "k8s.io/b": "1" });
        let new = serde_json::json!({ "k8s.io/a": "1", "k8s.io/c": "1" });
        assert_eq!(forbidden_labels(Entries::of(&new), Entries::of(&old)), ["k8s.io/b", "k8s.io/c"]);
    }
}

//! The index of local volumes, their claims and their snapshots by node.

use client::cache::Entry;
use client::storage::SELECTED_NODE;
use kontiki_api::local_storage::DRIVER;
use serde_json::Value;

use super::{Digest, mentions};

pub(crate) const HOSTNAME: &str = "kubernetes.io/hostname";
pub(crate) const PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
/// On a VolumeSnapshotContent: the node that holds it.
pub(crate) const SNAPSHOT_NODE: &str = "local.kontiki.io/node";
pub(crate) const TERM: &str = "local storage ";

/// The node of a local volume, provisioned or static, or the node that a claim waits to be provisioned on.
pub(crate) fn node_of(entry: &Entry<Digest>) -> Option<String> {
    if !mentions(entry, DRIVER) && !mentions(entry, "\"local\":") {
        return None;
    }
    let object: Value = entry.decode().ok()?;
    let spec = &object["spec"];
    if spec["csi"]["driver"] == DRIVER || spec["local"].is_object() {
        let [term] = spec["nodeAffinity"]["required"]["nodeSelectorTerms"].as_array()?.as_slice() else { return None };
        let is_hostname = |it: &&Value| it["key"] == HOSTNAME && it["operator"] == "In";
        let [node] = term["matchExpressions"].as_array()?.iter().find(is_hostname)?["values"].as_array()?.as_slice()
        else {
            return None;
        };
        return node.as_str().map(str::to_owned);
    }
    let annotation = |name: &str| object["metadata"]["annotations"][name].as_str().unwrap_or_default();
    let is_waiting = annotation(PROVISIONER) == DRIVER && spec["volumeName"].as_str().unwrap_or_default().is_empty();
    Some(annotation(SELECTED_NODE).to_owned()).filter(|node| is_waiting && !node.is_empty())
}

/// The index of volumes and claims by [`node_of`].
pub(super) fn term(entry: &Entry<Digest>) -> Option<String> {
    node_of(entry).map(|node| [TERM, &node].concat())
}

pub(crate) fn node_of_content(entry: &Entry<Digest>) -> Option<String> {
    let content: Value = entry.decode().ok()?;
    content["metadata"]["annotations"][SNAPSHOT_NODE]
        .as_str()
        .filter(|_| content["spec"]["driver"] == DRIVER)
        .map(str::to_owned)
}

pub(super) fn content_terms(entry: &Entry<Digest>) -> Vec<String> {
    Vec::from_iter(node_of_content(entry).map(|node| [TERM, &node].concat()))
}

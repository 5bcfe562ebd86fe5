//! The index of local volumes, their claims and their snapshots by node.

use apimachinery::view::core::v1::{PersistentVolume, PersistentVolumeClaim as Claim};
use apimachinery::view::{self, View as _};
use client::cache::Entry;
use client::storage::SELECTED_NODE;
use kontiki_api::local_storage::DRIVER;
use kontiki_api::volume_snapshot::VolumeSnapshotContent;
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
    let spec = PersistentVolume::like(&object).spec();
    if spec.csi().driver() == DRIVER || spec.local().is_set() {
        let [term] = spec.node_affinity().required().node_selector_terms().to_vec()[..] else { return None };
        let hostname = term.match_expressions().iter().find(|it| it.key() == HOSTNAME && it.operator() == "In")?;
        let [node] = hostname.values().to_vec()[..] else { return None };
        return Some(node.to_owned());
    }
    let annotation = |name: &str| view::metadata(&object).annotations().get(name).unwrap_or_default();
    let is_waiting = annotation(PROVISIONER) == DRIVER && Claim::like(&object).spec().volume_name().is_empty();
    Some(annotation(SELECTED_NODE).to_owned()).filter(|node| is_waiting && !node.is_empty())
}

/// The index of volumes and claims by [`node_of`].
pub(super) fn term(entry: &Entry<Digest>) -> Option<String> {
    node_of(entry).map(|node| [TERM, &node].concat())
}

pub(crate) fn node_of_content(entry: &Entry<Digest>) -> Option<String> {
    let content: Value = entry.decode().ok()?;
    let content = VolumeSnapshotContent::of(&content);
    content.metadata().annotations().get(SNAPSHOT_NODE).filter(|_| content.spec().driver() == DRIVER).map(str::to_owned)
}

pub(super) fn content_terms(entry: &Entry<Digest>) -> Vec<String> {
    Vec::from_iter(node_of_content(entry).map(|node| [TERM, &node].concat()))
}

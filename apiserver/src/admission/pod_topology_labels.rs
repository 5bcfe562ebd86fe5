//! PodTopologyLabels: gives a pod its node's zone and region, which it can then read through the downward API.

use apimachinery::{
    Node, Object,
    view::{Unstructured, View as _, core::v1::Pod},
};

use super::Change;
use crate::registry::storage::Storage;

const LABELS: [&str; 2] = ["topology.kubernetes.io/region", "topology.kubernetes.io/zone"];

/// For a pod that is created with its node.
pub(super) fn admit(change: &Change<'_>, pod: &mut Object) {
    if change.creates("", "pods") {
        let node = Pod::of(&*pod).spec().node_name().to_owned();
        copy(change.storage, &node, pod);
    }
}

/// Copies the labels from a node to a pod or a binding. A node that does not exist has none.
pub(crate) fn copy(storage: &Storage, node: &str, object: &mut Object) {
    if node.is_empty() {
        return;
    }
    let Some(node) = storage.local("", "nodes", "", node) else { return };
    for key in LABELS {
        if let Some(value) = node.header().label(key) {
            set_label(object, key, value.into());
        }
    }
}

/// Adds or replaces one label.
pub(crate) fn set_label(object: &mut Object, key: &str, value: Node) {
    Unstructured::edit(object).metadata().labels().insert(key, value);
}

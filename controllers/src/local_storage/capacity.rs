//! Tells the scheduler how much room a node has, by one CSIStorageCapacity for each class.

use apimachinery::quantity::Quantity;
use apimachinery::view::storage::v1::CSIStorageCapacity;
use apimachinery::view::{self, Unstructured, View as _};
use client::cache::Entry;
use kontiki_api::local_storage::{DIRECTORY, DRIVER, IMAGES_MAX, largest_volume};
use serde_json::json;

use super::{NodePlan, bytes, classes, delete, json_of, patch};
use crate::framework::caches::Digest;
use crate::framework::caches::local_volumes::HOSTNAME;
use crate::framework::caches::resources::CSI_STORAGE_CAPACITIES;
use crate::framework::plan::Action;
use crate::meta::fnv1a;

const DRIVER_LABEL: &str = "csi.storage.k8s.io/drivername";
/// A directory reserves nothing, so any claim fits.
const DIRECTORY_MAX: u64 = 1 << 60;

pub(super) fn is_ours(capacity: &Entry<Digest>) -> bool {
    capacity.object.header().label(DRIVER_LABEL) == Some(DRIVER)
}

impl NodePlan<'_> {
    /// Why the node can take no further image, whatever its size.
    pub(super) fn refusal_of_images(&self) -> Option<String> {
        let unavailable = self.report.as_ref().and_then(|report| report.unavailable.clone());
        unavailable
            .or_else(|| (self.images >= IMAGES_MAX).then(|| format!("it has {IMAGES_MAX} volumes, the most it may")))
    }

    pub(super) fn publish_capacity(&mut self) {
        let uid = view::metadata(&self.node).uid().to_owned();
        let owned = self.caches.of(&CSI_STORAGE_CAPACITIES).owned_by(&uid);
        let mut present = Vec::from_iter(owned.iter().filter(|entry| is_ours(entry)).map(json_of));
        let largest = if self.refusal_of_images().is_some() { 0 } else { largest_volume(self.room) };
        for class in classes::ours(self.caches).iter().filter(|_| self.report.is_some()) {
            let Ok(kind) = classes::volume_type(class) else { continue };
            let (free, maximum) =
                if kind == DIRECTORY { (self.room >> 20 << 20, DIRECTORY_MAX) } else { (largest, largest) };
            let quantity = |bytes: u64| Quantity::from_bytes(i64::try_from(bytes).unwrap_or(i64::MAX)).to_string();
            let mut body = json!({"capacity": quantity(free), "maximumVolumeSize": quantity(maximum)});
            let class = view::metadata(class).name();
            if let Some(index) =
                present.iter().position(|capacity| CSIStorageCapacity::of(capacity).storage_class_name() == class)
            {
                let old = present.swap_remove(index);
                let published = CSIStorageCapacity::of(&old);
                if (bytes(published.capacity()), bytes(published.maximum_volume_size())) != (free, maximum) {
                    self.requests.push(patch(CSI_STORAGE_CAPACITIES, &old, "", body));
                }
                continue;
            }
            Unstructured::edit(&mut body).api_version().set("storage.k8s.io/v1");
            Unstructured::edit(&mut body).kind().set("CSIStorageCapacity");
            let mut new = CSIStorageCapacity::edit(&mut body);
            new.metadata().set_json(json!({
                "name": (format!("local-{uid}-{:08x}", fnv1a(&[class.as_bytes()]))), "namespace": "kube-system",
                "labels": {DRIVER_LABEL: DRIVER},
                "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": self.name, "uid": uid}],
            }));
            new.storage_class_name().set_json(class);
            new.node_topology().set_json(json!({"matchLabels": {HOSTNAME: self.name}}));
            self.requests.push(Action::Create { resource: CSI_STORAGE_CAPACITIES, body }.into());
        }
        self.requests.extend(
            present.iter().map(|unused| delete(CSI_STORAGE_CAPACITIES, unused, "its node does not offer the class")),
        );
    }
}

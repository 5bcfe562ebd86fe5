//! StorageObjectInUseProtection: adds the protection finalizer to new volumes, claims and volume attribute classes.
//! Controllers remove it.

use apimachinery::{
    Object,
    view::{Unstructured, View as _},
};

use super::Change;

const FINALIZERS: &[(&str, &str, &str)] = &[
    ("", "persistentvolumeclaims", "kubernetes.io/pvc-protection"),
    ("", "persistentvolumes", "kubernetes.io/pv-protection"),
    ("storage.k8s.io", "volumeattributesclasses", "kubernetes.io/vac-protection"),
];

pub(super) fn admit(change: &Change<'_>, object: &mut Object) {
    let Some((.., finalizer)) = FINALIZERS.iter().find(|(group, plural, _)| change.creates(group, plural)) else {
        return;
    };
    if !object.finalizers().any(|present| present == *finalizer) {
        Unstructured::edit(object).metadata().finalizers().push(*finalizer);
    }
}

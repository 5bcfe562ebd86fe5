//! DefaultStorageClass: a claim that names no class gets the default one.

use api::{
    Object,
    view::{View as _, core::v1::PersistentVolumeClaim, storage::v1::StorageClass},
};

use super::{Change, Operation, default_class};
use crate::error::Result;

/// How claims named their class before there was a field for it.
const OLD: &str = "volume.beta.kubernetes.io/storage-class";
const MARKS: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];

pub(super) fn admit(change: &Change<'_>, claim: &mut Object) -> Result<()> {
    if !change.is("", "persistentvolumeclaims") || change.operation != Operation::Create {
        return Ok(());
    }
    // An empty name is a word of its own: no class at all.
    if PersistentVolumeClaim::of(&*claim).spec().storage_class_name().is_some() || claim.annotation(OLD).is_some() {
        return Ok(());
    }
    if let Some(class) = default_class::find(change, StorageClass::TYPE, "storage.k8s.io", "storageclasses", &MARKS)? {
        PersistentVolumeClaim::edit(claim).spec().storage_class_name().set(class);
    }
    Ok(())
}

//! DefaultStorageClass: a claim that names no class gets the default one.

use api::groups::storage::v1::storage_class::is_default;
use apimachinery::{
    Object,
    facts::class::storage_class_of,
    view::{View as _, core::v1::PersistentVolumeClaim, storage::v1::StorageClass},
};

use super::{Change, default_class};
use crate::error::Result;

pub(super) fn admit(change: &Change<'_>, claim: &mut Object) -> Result<()> {
    if !change.creates("", "persistentvolumeclaims") {
        return Ok(());
    }
    // An empty name is a word of its own: no class at all.
    if storage_class_of(&*claim).is_some() {
        return Ok(());
    }
    if let Some(class) =
        default_class::find(change, StorageClass::TYPE, "storage.k8s.io", "storageclasses", is_default)?
    {
        PersistentVolumeClaim::edit(claim).spec().storage_class_name().set(class);
    }
    Ok(())
}

//! PersistentVolumeClaimResize: a claim can grow only if its storage class allows expansion.

use apimachinery::{
    Object,
    facts::class::storage_class_of,
    view::{View as _, core::v1::PersistentVolumeClaim, storage::v1::StorageClass},
};

use super::{Change, Operation};
use crate::{error::Result, registry::storage::object_of};

pub(super) async fn admit(change: &Change<'_>, claim: &Object) -> Result<()> {
    let (true, Operation::Update, Some(old)) = (change.is("", "persistentvolumeclaims"), change.operation, change.old)
    else {
        return Ok(());
    };
    let new = PersistentVolumeClaim::of(claim);
    let old = PersistentVolumeClaim::of(old);
    let size = |claim: PersistentVolumeClaim<'_>| claim.spec().resources().requests().get("storage")?.as_quantity();
    if size(new) <= size(old) {
        return Ok(());
    }
    let refuse = |why: &str| Err(change.forbidden(claim.name(), why));
    if old.status().phase() != "Bound" {
        return refuse("Only bound persistent volume claims can be expanded");
    }
    if let Some(name) = storage_class_of(new).filter(|name| !name.is_empty())
        && storage_class_of(old) == Some(name)
        && let Some(class) = change.find("storage.k8s.io", "storageclasses", "", name).await?
        && StorageClass::of(&object_of(&class, StorageClass::TYPE)?).allow_volume_expansion() == Some(true)
    {
        return Ok(());
    }
    refuse(
        "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize",
    )
}

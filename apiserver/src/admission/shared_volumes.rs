//! Keeps the pods of a confined namespace from mounting a shared class's file system past their claims. Kubernetes has no such plugin.
//!
//! A server has many names, and an export many paths, so every inline volume of the class's type is refused.

use apimachinery::{
    Object,
    view::{View as _, storage::v1::StorageClass},
};
use kontiki_api::shared_storage::{DRIVER, Engine};

use super::{Change, Operation, pod_security};
use crate::{error::Result, registry::storage::object_of};

const ALLOW: &str = "kontiki.io/allow-inline-volumes";

pub(super) fn admit(change: &Change<'_>, object: &Object) -> Result<()> {
    let Some(pod) = pod_security::pod_in(change.kind, object).filter(|_| change.subresource.is_empty()) else {
        return Ok(());
    };
    let is_pod = change.is("", "pods");
    // A pod's volumes do not change.
    if is_pod && change.operation != Operation::Create {
        return Ok(());
    }
    let volumes = pod.spec().volumes();
    for kind in Engine::ALL.map(Engine::name) {
        let Some(volume) = volumes.iter().find(|volume| volume.member(kind).is_set()) else { continue };
        if !pod_security::is_confined(change)? {
            return Ok(());
        }
        let Some(class) = guarded_class(change, kind)? else { continue };
        let why = format!(
            "the inline {kind} volume {:?} could reach all claims of StorageClass {class}: use a claim, or have an \
             administrator annotate that class with {ALLOW}=true",
            volume.name()
        );
        if is_pod {
            return Err(change.forbidden(object.name(), &why));
        }
        change.warnings.add(format!("its pods will be refused, because {why}"));
    }
    Ok(())
}

/// The name of a shared class of this type that does not allow inline volumes.
fn guarded_class(change: &Change<'_>, kind: &str) -> Result<Option<String>> {
    for stored in change.storage.lookup_containing("storage.k8s.io", "storageclasses", "", DRIVER)? {
        let object = object_of(&stored, StorageClass::TYPE)?;
        let class = StorageClass::of(&object);
        let is_of_kind = class.parameters().get("type").is_some_and(|it| it.trim() == kind);
        if class.provisioner() == DRIVER && is_of_kind && object.annotation(ALLOW) != Some("true") {
            return Ok(Some(stored.header().name.to_string()));
        }
    }
    Ok(None)
}

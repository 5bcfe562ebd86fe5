//! Keeps the pods of a confined namespace from mounting a shared class's file system past their claims. Kubernetes has no such plugin.
//!
//! A server has many names, and an export many paths, so every inline volume of the class's type is refused.

use api::{
    Object,
    status::{Grouped, Status},
};
use kontiki_api::shared_storage::{DRIVER, Engine};

use super::{Change, Operation, pod_security};
use crate::{error::Result, registry::storage::value_of};

const ALLOW: &str = "kontiki.io/allow-inline-volumes";

pub(super) fn admit(change: &Change<'_>, object: &Object) -> Result<()> {
    let Some(path) = pod_security::pod_path(change.kind).filter(|_| change.subresource.is_empty()) else {
        return Ok(());
    };
    let is_pod = path.is_empty();
    // A pod's volumes do not change.
    if is_pod && change.operation != Operation::Create {
        return Ok(());
    }
    let volumes = object.body.items_at(&[path, &["spec", "volumes"]].concat().join("."));
    for kind in Engine::ALL.map(Engine::name) {
        let Some(volume) = volumes.iter().find(|volume| volume.at(kind).is_some()) else { continue };
        if !pod_security::is_confined(change)? {
            return Ok(());
        }
        let Some(class) = guarded_class(change, kind)? else { continue };
        let why = format!(
            "the inline {kind} volume {:?} could reach all claims of StorageClass {class}: use a claim, or have an \
             administrator annotate that class with {ALLOW}=true",
            volume.str_at("name")
        );
        if is_pod {
            return Err(Status::forbidden(Grouped::new("", "pods"), object.name(), &why).into());
        }
        change.warnings.add(format!("its pods will be refused, because {why}"));
    }
    Ok(())
}

/// The name of a shared class of this type that does not allow inline volumes.
fn guarded_class(change: &Change<'_>, kind: &str) -> Result<Option<String>> {
    for stored in change.storage.lookup_containing("storage.k8s.io", "storageclasses", "", DRIVER)? {
        let class = value_of(&stored)?;
        let is_of_kind = class["parameters"]["type"].as_str().is_some_and(|it| it.trim() == kind);
        if class["provisioner"] == DRIVER && is_of_kind && class["metadata"]["annotations"][ALLOW] != "true" {
            return Ok(Some(stored.header().name.to_string()));
        }
    }
    Ok(None)
}

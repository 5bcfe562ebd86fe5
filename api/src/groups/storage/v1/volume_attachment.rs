//! `VolumeAttachment`: a request to attach a volume to a node. Its spec is immutable, and the driver sets its status.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    view::{View as _, core::v1::PersistentVolumeSpec, storage::v1::VolumeAttachment},
};

use crate::groups::core::v1::{persistent_volume, persistent_volume_claim};
use crate::meta::{check_ratcheted, shown_in_full};
use crate::strategy::{Kind, Scope, Subresource};
use crate::table::{Cell, Column, age_column, boolean, column, name_column};

const ERROR_MAX: usize = 1024;
const METADATA_MAX: usize = 256 * 1024;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "volumeattachments",
    scope: Scope::Cluster,
    subresources: &[Subresource::STATUS],
    returns_deleted: true,
    columns: &[
        name_column(),
        Column { format: "name", ..column("Attacher", "The driver that attaches the volume.") },
        column("PV", "The volume."),
        column("Node", "The node."),
        boolean("Attached", "Whether the volume is attached."),
        age_column(),
    ],
    cells,
    unconditional_update: false,
    check,
    check_update: |new, old, errors| {
        let spec = VolumeAttachment::of(new).spec();
        if spec != VolumeAttachment::of(old).spec() {
            errors.invalid(&Path::SPEC, shown_in_full(spec.as_node()), "field is immutable");
        }
    },
    check_status_update: |new, old, errors| check_ratcheted(new, old, check_status, errors),
    ..Kind::BASE.for_type(&types::STORAGE_V1_VOLUME_ATTACHMENT)
};

fn cells(attachment: &Object) -> Vec<Cell> {
    let spec = VolumeAttachment::of(attachment).spec();
    vec![
        spec.attacher().into(),
        spec.source().persistent_volume_name().unwrap_or_default().into(),
        spec.node_name().into(),
        VolumeAttachment::of(attachment).status().attached().into(),
    ]
}

fn check(attachment: &Object, errors: &mut Errors) {
    let spec = VolumeAttachment::of(attachment).spec();
    let path = Path::SPEC;
    let attacher = spec.attacher();
    errors.check_not_empty(&path.field("attacher"), attacher);
    let source = path.field("source");
    let volume = spec.source().persistent_volume_name();
    let inline = spec.source().inline_volume_spec().present();
    let volume_path = source.field("persistentVolumeName");
    match (volume, inline) {
        (None, None) => {
            errors.required(&source, "must specify exactly one of inlineVolumeSpec and persistentVolumeName");
        }
        (Some(_), Some(_)) => {
            errors.forbidden(&source, "must specify exactly one of inlineVolumeSpec and persistentVolumeName");
        }
        (Some(""), None) => errors.required(&volume_path, "must specify non empty persistentVolumeName"),
        (Some(_), None) => {}
        (None, Some(inline)) => check_inline(inline, &source.field("inlineVolumeSpec"), errors),
    }
    let node = spec.node_name();
    errors.check(&path.field("nodeName"), node, names::dns1123_subdomain);
    names::check_csi_driver_name(attacher, &path.field("attacher"), errors);
    errors.check_if_set(&volume_path, volume, names::dns1123_subdomain);
}

/// An inline volume is a pod's in-tree volume, translated for a CSI driver. Nothing binds or reclaims it.
fn check_inline(spec: PersistentVolumeSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    if !spec.csi().is_set() {
        errors.required(&path.field("csi"), "has to be specified in the context of inline volumes");
    }
    if spec.access_modes().is_empty() {
        errors.required(&path.field("accessModes"), "");
    }
    persistent_volume_claim::check_access_modes(spec.access_modes(), &path.field("accessModes"), errors);
    persistent_volume::check_sources(spec, path, errors);
    let class = spec.volume_attributes_class_name();
    errors.check_if_set(&path.field("volumeAttributesClassName"), class, names::dns1123_subdomain);

    for (field, is_set) in [
        ("claimRef", spec.claim_ref().is_set()),
        ("capacity", !spec.capacity().is_empty()),
        ("persistentVolumeReclaimPolicy", !matches!(spec.persistent_volume_reclaim_policy(), "" | "Retain")),
        ("nodeAffinity", spec.node_affinity().is_set()),
        ("storageClassName", !spec.storage_class_name().is_empty()),
        ("volumeMode", spec.volume_mode().is_some_and(|mode| mode != "Filesystem")),
    ] {
        if is_set {
            errors.forbidden(&path.field(field), "may not be specified in the context of inline volumes");
        }
    }
}

fn check_status(attachment: &Object, errors: &mut Errors) {
    let path = Path::STATUS;
    let status = VolumeAttachment::of(attachment).status();
    let size: usize = status.attachment_metadata().iter().map(|(key, value)| key.len() + value.len()).sum();
    errors.check_length(&path.field("attachmentMetadata"), size, METADATA_MAX);
    for (field, error) in [("attachError", status.attach_error()), ("detachError", status.detach_error())] {
        errors.check_length(&path.field(field).field("message"), error.message().len(), ERROR_MAX);
        if let Some(code) = error.error_code().filter(|code| *code < 0) {
            errors.invalid(&path.field(field).field("errorCode"), code, "must be between 0 and 2147483647, inclusive");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, created, errors, row, update_errors};

    const WHOLE: &str = "spec: {attacher: x.y, nodeName: n1, source: {persistentVolumeName: pv}}";

    #[test]
    fn mistakes_are_told_with_their_paths() {
        check_all(&[
            (&KIND, WHOLE, &[]),
            (
                &KIND,
                "spec: {attacher: x, nodeName: n1}",
                &["spec.source: Required value: must specify exactly one of inlineVolumeSpec and persistentVolumeName"],
            ),
        ]);
        let told = errors(&KIND, "spec: {nodeName: n1, source: {persistentVolumeName: ''}}");
        let fields: Vec<&str> = told.iter().filter_map(|error| error.split(':').next()).collect();
        let (attacher, volume) = ("spec.attacher", "spec.source.persistentVolumeName");
        assert_eq!(fields, [attacher, volume, attacher, attacher, volume]);
        let told = update_errors(&KIND, WHOLE, &WHOLE.replace("n1", "n2"));
        assert!(told[0].starts_with("spec: Invalid value: {\"Attacher\"") && told[0].ends_with("field is immutable"));
        assert_eq!(row(&KIND, WHOLE), "web | x.y | pv | n1 | false | <unknown>");
    }

    #[test]
    fn only_the_driver_says_that_a_volume_is_attached() {
        assert!(created(&KIND, &format!("{WHOLE}\nstatus: {{attached: true}}")).at("status").is_none());
        let old = created(&KIND, WHOLE);
        let mut new = old.clone();
        new.set("status.attachError.message", "x".repeat(1025));
        let told: Vec<String> = KIND.validate_status_update(&new, &old).iter().map(ToString::to_string).collect();
        assert_eq!(told, ["status.attachError.message: Too long: may not be more than 1024 bytes"]);
    }
}

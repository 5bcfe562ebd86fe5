//! `PersistentVolume`: a piece of storage in the cluster, which one claim can have.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    value::{Node, Struct},
    view::{
        Any, View as _,
        core::v1::{CSIPersistentVolumeSource, PersistentVolume, PersistentVolumeSpec, Volume},
    },
};

use super::persistent_volume_claim::{
    OLD_CLASS, access_modes, check_access_modes, check_basic_amount, check_class, class, unset_or,
};
use super::resource_name::{check_positive, entries};
use crate::groups::core::v1::pod_spec::{check_node_selector, check_volume_source, volume_source_defaults};
use crate::meta::{check_unchanged, shown};
use crate::strategy::{Kind, NameRule, Scope, Subresource};
use crate::table::{Cell, age_column, column, name_column, wide};
use crate::warnings::Warnings;

/// The annotation that preceded `spec.mountOptions`.
const MOUNT_OPTIONS: &str = "volume.beta.kubernetes.io/mount-options";
/// The sources for which that annotation was never available.
const WITHOUT_MOUNT_OPTIONS: [&str; 9] =
    ["csi", "fc", "flexVolume", "flocker", "hostPath", "local", "portworxVolume", "scaleIO", "storageos"];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "persistentvolumes",
    short_names: &["pv"],
    scope: Scope::Cluster,
    subresources: &[Subresource::STATUS],
    returns_deleted: true,
    columns: &[
        name_column(),
        column("Capacity", "The volume's capacity."),
        column("Access Modes", "The volume's access modes."),
        column("Reclaim Policy", "The volume's reclaim policy."),
        column("Status", "The volume's phase."),
        column("Claim", "The claim that the volume is bound to."),
        column("StorageClass", "The volume's storage class."),
        column("VolumeAttributesClass", "The volume's attributes class."),
        column("Reason", "Why it is in a failed state."),
        age_column(),
        wide("VolumeMode", "Whether it is a file system or a block device."),
    ],
    cells,
    defaults,
    on_create,
    on_status_update,
    check,
    check_update,
    warnings,
    ..Kind::BASE.for_type(&types::CORE_V1_PERSISTENT_VOLUME)
};

fn defaults(volume: &mut Struct) {
    let mut volume = PersistentVolume::edit(volume);
    volume.status().phase().set_default("Pending");
    let mut spec = volume.spec();
    spec.persistent_volume_reclaim_policy().set_default("Retain");
    spec.volume_mode().set_default("Filesystem");
    volume_source_defaults(&mut Volume::edit(&mut *spec));
}

fn warnings(volume: &Object, warnings: &mut Warnings) {
    const OLD_ANNOTATIONS: [(&str, &str); 2] =
        [OLD_CLASS, (MOUNT_OPTIONS, "deprecated since v1.31; use \"mountOptions\" attribute instead")];
    warnings.annotations(volume.annotations(), &OLD_ANNOTATIONS, &Path::METADATA);
    let Some(spec) = PersistentVolume::of(volume).spec().present() else { return };
    let path = Path::SPEC;
    if spec.persistent_volume_reclaim_policy() == "Recycle" {
        let why = "The Recycle reclaim policy is deprecated. Instead, the recommended approach is to use dynamic provisioning.";
        warnings.at(&path.field("persistentVolumeReclaimPolicy"), why);
    }
    for (index, term) in spec.node_affinity().required().node_selector_terms().iter().enumerate() {
        let path = path.field("nodeAffinity");
        let path = path.field("required");
        let path = path.field("nodeSelectorTerms");
        warnings.node_expressions(term.match_expressions(), &path.index(index).field("matchExpressions"));
    }
    if let Some(spec) = spec.as_struct() {
        warnings.volume(spec, &path);
    }
}

/// A volume begins its first phase when it is created.
fn on_create(volume: &mut Object) {
    let mut volume = PersistentVolume::edit(volume);
    volume.status().phase().set("Pending");
    let now = volume.view().metadata().creation_timestamp().text().to_owned();
    if !now.is_empty() {
        volume.status().last_phase_transition_time().set(now);
    }
}

/// The time of the last transition stays while the phase does.
fn on_status_update(new: &mut Object, old: &Object) {
    let old = PersistentVolume::of(old).status();
    let mut new = PersistentVolume::edit(new);
    if new.view().status().phase() == old.phase() && !new.view().status().last_phase_transition_time().is_set() {
        new.status().last_phase_transition_time().copy_from(old.last_phase_transition_time());
    }
}

fn cells(volume: &Object) -> Vec<Cell> {
    let spec = PersistentVolume::of(volume).spec();
    let status = PersistentVolume::of(volume).status();
    let phase = if volume.is_deleting() { "Terminating" } else { status.phase() };
    let claim = match spec.claim_ref().present() {
        Some(claim) => format!("{}/{}", claim.namespace(), claim.name()),
        None => String::new(),
    };
    let capacity = spec.capacity().get("storage").and_then(Any::as_str);
    vec![
        capacity.unwrap_or("0").into(),
        access_modes(spec.access_modes()),
        spec.persistent_volume_reclaim_policy().into(),
        phase.into(),
        Cell::Str(claim),
        class(volume).into(),
        unset_or(spec.volume_attributes_class_name()),
        status.reason().into(),
        unset_or(spec.volume_mode()),
    ]
}

/// The sources of a spec: exactly one in a valid volume.
fn sources(spec: PersistentVolumeSpec<'_>) -> impl Iterator<Item = (&str, Any<'_>)> {
    spec.members().filter(|(name, _)| types::CORE_V1_PERSISTENT_VOLUME_SOURCE.field(name).is_some())
}

fn check(volume: &Object, errors: &mut Errors) {
    let path = Path::SPEC;
    let spec = PersistentVolume::of(volume).spec();
    if spec.access_modes().is_empty() {
        errors.required(&path.field("accessModes"), "");
    }
    check_access_modes(spec.access_modes(), &path.field("accessModes"), errors);
    check_capacity(spec.capacity().as_node(), &path.field("capacity"), errors);
    let policy = spec.persistent_volume_reclaim_policy();
    if !matches!(policy, "" | "Delete" | "Recycle" | "Retain") {
        let path = path.field("persistentVolumeReclaimPolicy");
        errors.not_supported(&path, policy, &["Delete", "Recycle", "Retain"]);
    }
    if let Some(affinity) = spec.node_affinity().present() {
        let path = path.field("nodeAffinity");
        match affinity.required().present() {
            Some(required) => check_node_selector(required, &path.field("required"), errors),
            None => errors.required(&path.field("required"), "must specify required node constraints"),
        }
    }
    check_sources(spec, &path, errors);
    if volume.annotation(MOUNT_OPTIONS).is_some()
        && sources(spec).any(|(name, _)| WITHOUT_MOUNT_OPTIONS.contains(&name))
    {
        let detail = "may not specify mount options for this volume type; use spec.mountOptions";
        errors.forbidden(&Path::METADATA.field("annotations").field(MOUNT_OPTIONS), detail);
    }
    check_class(spec.storage_class_name(), &path.field("storageClassName"), errors);
    errors.check_one_of(&path.field("volumeMode"), spec.volume_mode(), &["Block", "Filesystem"]);
    if let Some(name) = spec.volume_attributes_class_name() {
        let field = path.field("volumeAttributesClassName");
        if name.is_empty() {
            errors.required(&field, "an empty string is disallowed");
        }
        check_class(name, &field, errors);
        if !spec.csi().is_set() {
            errors.required(&path.field("csi"), "has to be specified when using volumeAttributesClassName");
        }
    }
}

fn check_capacity(capacity: Option<&Node>, path: &Path<'_>, errors: &mut Errors) {
    let count = entries(capacity).count();
    if count == 0 {
        errors.required(path, "");
    }
    if count != 1 || capacity.is_none_or(|capacity| capacity.get("storage").is_none()) {
        errors.not_supported(path, shown(capacity), &["storage"]);
    }
    for (name, amount) in entries(capacity) {
        check_basic_amount(amount, &path.key(name), errors);
        check_positive(amount, &path.key(name), errors);
    }
}

pub(crate) fn check_sources(spec: PersistentVolumeSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let mut sources = sources(spec);
    let Some((name, source)) = sources.next() else {
        errors.required(path, "must specify a volume type");
        return;
    };
    for (name, _) in sources {
        errors.forbidden(&path.field(name), "may not specify more than 1 volume type");
    }
    let source_path = path.field(name);
    check_volume_source(name, source, &source_path, errors);
    match name {
        "local" if !spec.node_affinity().is_set() => {
            errors.required(&path.field("nodeAffinity"), "Local volume requires node affinity");
        }
        "csi" => check_csi(spec.csi(), &source_path, errors),
        "hostPath" => {
            let folder = spec.host_path().path();
            let is_root = !folder.is_empty() && folder.split('/').all(|step| matches!(step, "" | "."));
            if is_root && spec.persistent_volume_reclaim_policy() == "Recycle" {
                let path = path.field("persistentVolumeReclaimPolicy");
                errors.forbidden(&path, "may not be 'recycle' for a hostPath mount of '/'");
            }
        }
        _ => {}
    }
}

fn check_csi(source: CSIPersistentVolumeSource<'_>, path: &Path<'_>, errors: &mut Errors) {
    errors.check_not_empty(&path.field("volumeHandle"), source.volume_handle());
    // Kubernetes does not look at nodeStageSecretRef.
    for (field, secret) in [
        ("controllerPublishSecretRef", source.controller_publish_secret_ref()),
        ("controllerExpandSecretRef", source.controller_expand_secret_ref()),
        ("nodePublishSecretRef", source.node_publish_secret_ref()),
        ("nodeExpandSecretRef", source.node_expand_secret_ref()),
    ] {
        let Some(secret) = secret.present() else { continue };
        let path = path.field(field);
        let rules: [(&str, &str, NameRule); 2] = [
            ("name", secret.name(), names::dns1123_subdomain),
            ("namespace", secret.namespace(), names::dns1123_label),
        ];
        for (field, value, rule) in rules {
            errors.check_required(&path.field(field), value, rule);
        }
    }
}

/// The source never changes, except that a CSI volume may be given the secret with which it grows.
fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    let mut same = new.clone();
    let new = PersistentVolume::of(new).spec();
    let old = PersistentVolume::of(old).spec();
    if old.csi().is_set() && !old.csi().controller_expand_secret_ref().is_set() {
        PersistentVolume::edit(&mut same).spec().csi().controller_expand_secret_ref().unset();
    }
    let path = Path::SPEC;
    // A restore or a move gives a local volume other data, on another node.
    let is_local = |spec: PersistentVolumeSpec<'_>| spec.csi().driver() == "local.kontiki.io";
    let may_move = is_local(old) && is_local(new) && new.node_affinity().is_set();
    if !sources(PersistentVolume::of(&same).spec()).eq(sources(old)) && !may_move {
        let detail = "spec.persistentvolumesource is immutable after creation";
        errors.forbidden(&path.field("persistentvolumesource"), detail);
    }
    check_unchanged(new.volume_mode(), old.volume_mode(), &Path::Root.field("volumeMode"), errors);
    if old.node_affinity().is_set() && new.node_affinity() != old.node_affinity() && !may_move {
        let detail = "field is immutable, except for updating from beta label to GA";
        errors.invalid(&Path::Root.field("nodeAffinity"), new.node_affinity().shown(), detail);
    }
    if old.volume_attributes_class_name().is_some() && new.volume_attributes_class_name().is_none() {
        let detail = "update from non-nil value to nil is forbidden";
        errors.forbidden(&path.field("volumeAttributesClassName"), detail);
    }
}

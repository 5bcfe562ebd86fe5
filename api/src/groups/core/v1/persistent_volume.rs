//! `PersistentVolume`: a piece of storage in the cluster, which one claim can have.

use jiff::Timestamp;

use super::persistent_volume_claim::{
    OLD_CLASS, access_modes, check_access_modes, check_basic_amount, check_class, class, unset_or,
};
use super::resource_name::{check_positive, entries};
use crate::core::v1::pod_spec::{check_node_selector, check_volume_source, volume_source_defaults};
use crate::meta::{check_immutable, shown};
use crate::names;
use crate::object::Object;
use crate::schema::types;
use crate::strategy::{Kind, NameRule, READ_AND_CHANGE, Scope, Subresource};
use crate::table::{Cell, Row, age_column, column, name_column, wide};
use crate::validation::{Errors, Path};
use crate::value::{Node, Struct};
use crate::warnings::Warnings;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "persistentvolumes",
    singular: "persistentvolume",
    kind: "PersistentVolume",
    short_names: &["pv"],
    scope: Scope::Cluster,
    subresources: &[Subresource {
        name: "status",
        group: "",
        version: "",
        kind: "PersistentVolume",
        verbs: READ_AND_CHANGE,
    }],
    ty: &types::CORE_V1_PERSISTENT_VOLUME,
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
    row,
    defaults,
    on_create,
    check,
    check_update,
    warnings,
    ..Kind::BASE
};

fn defaults(volume: &mut Struct) {
    volume.set_default("status.phase", "Pending");
    let spec = volume.struct_at("spec");
    spec.set_default("persistentVolumeReclaimPolicy", "Retain");
    spec.set_default("volumeMode", "Filesystem");
    volume_source_defaults(spec);
}

fn warnings(volume: &Object, warnings: &mut Warnings) {
    const OLD_ANNOTATIONS: [(&str, &str); 2] = [
        OLD_CLASS,
        ("volume.beta.kubernetes.io/mount-options", "deprecated since v1.31; use \"mountOptions\" attribute instead"),
    ];
    warnings.annotations(volume.annotations(), &OLD_ANNOTATIONS, &Path::Root.field("metadata"));
    let Some(spec) = volume.at("spec").and_then(Node::as_struct) else { return };
    let path = Path::Root.field("spec");
    if spec.str_at("persistentVolumeReclaimPolicy") == "Recycle" {
        let why = "The Recycle reclaim policy is deprecated. Instead, the recommended approach is to use dynamic provisioning.";
        warnings.at(&path.field("persistentVolumeReclaimPolicy"), why);
    }
    for (index, term) in spec.items_at("nodeAffinity.required.nodeSelectorTerms").iter().enumerate() {
        let path = path.field("nodeAffinity");
        let path = path.field("required");
        let path = path.field("nodeSelectorTerms");
        warnings.node_expressions(term.items_at("matchExpressions"), &path.index(index).field("matchExpressions"));
    }
    warnings.volume(spec, &path);
}

/// A volume begins its first phase when it is created.
fn on_create(volume: &mut Object) {
    volume.set("status.phase", "Pending");
    let now = volume.str_at("metadata.creationTimestamp").to_owned();
    if !now.is_empty() {
        volume.set("status.lastPhaseTransitionTime", now);
    }
}

fn row(volume: &Object, now: Timestamp) -> Row {
    let phase = if volume.is_deleting() { "Terminating" } else { volume.str_at("status.phase") };
    let claim = match volume.at("spec.claimRef") {
        Some(claim) => format!("{}/{}", claim.str_at("namespace"), claim.str_at("name")),
        None => String::new(),
    };
    let capacity = volume.at("spec.capacity").and_then(|capacity| capacity.get("storage")).and_then(Node::as_str);
    Row::of([
        volume.name().into(),
        capacity.unwrap_or("0").into(),
        access_modes(volume.body.items_at("spec.accessModes")),
        volume.str_at("spec.persistentVolumeReclaimPolicy").into(),
        phase.into(),
        Cell::Str(claim),
        class(volume).into(),
        unset_or(volume.at("spec.volumeAttributesClassName")),
        volume.str_at("status.reason").into(),
        Row::age(volume, now),
        unset_or(volume.at("spec.volumeMode")),
    ])
}

/// The sources of a spec: exactly one in a valid volume.
fn sources(spec: &Struct) -> impl Iterator<Item = (&'static str, &Node)> {
    spec.iter()
        .map(|(field, node)| (field.name, node))
        .filter(|(name, _)| types::CORE_V1_PERSISTENT_VOLUME_SOURCE.field(name).is_some())
}

fn check(volume: &Object, errors: &mut Errors) {
    let path = Path::Root.field("spec");
    let empty = Struct::new(&types::CORE_V1_PERSISTENT_VOLUME_SPEC);
    let spec = volume.at("spec").and_then(Node::as_struct).unwrap_or(&empty);
    if spec.items_at("accessModes").is_empty() {
        errors.required(&path.field("accessModes"), "");
    }
    check_access_modes(spec.items_at("accessModes"), &path.field("accessModes"), errors);
    check_capacity(spec.get("capacity"), &path.field("capacity"), errors);
    let policy = spec.str_at("persistentVolumeReclaimPolicy");
    if !matches!(policy, "" | "Delete" | "Recycle" | "Retain") {
        let path = path.field("persistentVolumeReclaimPolicy");
        errors.not_supported(&path, policy, &["Delete", "Recycle", "Retain"]);
    }
    if let Some(affinity) = spec.get("nodeAffinity") {
        let path = path.field("nodeAffinity");
        match affinity.get("required") {
            Some(required) => check_node_selector(required, &path.field("required"), errors),
            None => errors.required(&path.field("required"), "must specify required node constraints"),
        }
    }
    check_sources(spec, &path, errors);
    check_class(spec.str_at("storageClassName"), &path.field("storageClassName"), errors);
    let mode = spec.str_at("volumeMode");
    if spec.has("volumeMode") && !matches!(mode, "Block" | "Filesystem") {
        errors.not_supported(&path.field("volumeMode"), mode, &["Block", "Filesystem"]);
    }
    if let Some(name) = spec.get("volumeAttributesClassName").and_then(Node::as_str) {
        let field = path.field("volumeAttributesClassName");
        if name.is_empty() {
            errors.required(&field, "an empty string is disallowed");
        }
        check_class(name, &field, errors);
        if !spec.has("csi") {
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

fn check_sources(spec: &Struct, path: &Path<'_>, errors: &mut Errors) {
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
        "local" => {
            if source.str_at("path").is_empty() {
                errors.required(&source_path.field("path"), "");
            }
            if !spec.has("nodeAffinity") {
                errors.required(&path.field("nodeAffinity"), "Local volume requires node affinity");
            }
        }
        "csi" => check_csi(source, &source_path, errors),
        "hostPath" => {
            let is_root = !source.str_at("path").is_empty()
                && source.str_at("path").split('/').all(|step| matches!(step, "" | "."));
            if is_root && spec.str_at("persistentVolumeReclaimPolicy") == "Recycle" {
                let path = path.field("persistentVolumeReclaimPolicy");
                errors.forbidden(&path, "may not be 'recycle' for a hostPath mount of '/'");
            }
        }
        _ => {}
    }
}

fn check_csi(source: &Node, path: &Path<'_>, errors: &mut Errors) {
    if source.str_at("volumeHandle").is_empty() {
        errors.required(&path.field("volumeHandle"), "");
    }
    // Kubernetes does not look at nodeStageSecretRef.
    for field in
        ["controllerPublishSecretRef", "controllerExpandSecretRef", "nodePublishSecretRef", "nodeExpandSecretRef"]
    {
        let Some(secret) = source.get(field) else { continue };
        let path = path.field(field);
        let rules: [(&str, NameRule); 2] = [("name", names::dns1123_subdomain), ("namespace", names::dns1123_label)];
        for (field, rule) in rules {
            match secret.str_at(field) {
                "" => errors.required(&path.field(field), ""),
                name => errors.invalid_each(&path.field(field), name, rule(name)),
            }
        }
    }
}

/// The source never changes, except that a CSI volume may be given the secret with which it grows.
fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    let secret = "spec.csi.controllerExpandSecretRef";
    let mut same = new.clone();
    if old.at(secret).is_none() && old.at("spec.csi").is_some() {
        same.body.remove(secret);
    }
    let all = |volume: &Object| -> Vec<(&'static str, Node)> {
        let spec = volume.at("spec").and_then(Node::as_struct);
        spec.into_iter().flat_map(sources).map(|(name, node)| (name, node.clone())).collect()
    };
    let path = Path::Root.field("spec");
    // A restore or a move gives a local volume other data, on another node.
    let is_local = |volume: &Object| volume.at("spec.csi.driver").and_then(Node::as_str) == Some("local.kontiki.io");
    let may_move = is_local(old) && is_local(new) && new.at("spec.nodeAffinity").is_some();
    if all(&same) != all(old) && !may_move {
        let detail = "spec.persistentvolumesource is immutable after creation";
        errors.forbidden(&path.field("persistentvolumesource"), detail);
    }
    check_immutable(new.at("spec.volumeMode"), old.at("spec.volumeMode"), &Path::Root.field("volumeMode"), errors);
    let affinity = |volume: &Object| volume.at("spec.nodeAffinity").cloned();
    if affinity(old).is_some() && affinity(new) != affinity(old) && !may_move {
        let detail = "field is immutable, except for updating from beta label to GA";
        errors.invalid(&Path::Root.field("nodeAffinity"), shown(new.at("spec.nodeAffinity")), detail);
    }
    let attributes = |volume: &Object| volume.at("spec.volumeAttributesClassName").is_some();
    if attributes(old) && !attributes(new) {
        let detail = "update from non-nil value to nil is forbidden";
        errors.forbidden(&path.field("volumeAttributesClassName"), detail);
    }
}

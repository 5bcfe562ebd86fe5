//! `PersistentVolumeClaim`: a request for storage, and the volume bound to it.

use apimachinery::{
    facts::class::{STORAGE_CLASS_ANNOTATION as CLASS, storage_class_of},
    names,
    object::Object,
    quantity::Quantity,
    schema::types,
    selector,
    validation::{Errors, Path, Value},
    value::{Node, Struct},
    view::{
        Any, Entries, List, View as _,
        core::v1::{
            PersistentVolumeClaim, PersistentVolumeClaimSpec, PersistentVolumeClaimSpecMut, TypedObjectReference,
        },
    },
};

use super::resource_name::{check_amount, check_positive, entries, is_native, read};
use crate::meta::check_unchanged;
use crate::strategy::{Kind, Subresource};
use crate::table::{Cell, age_column, column, name_column, wide};
use crate::warnings::Warnings;

/// The warning for the annotation that preceded `storageClassName`.
pub(super) const OLD_CLASS: (&str, &str) = (CLASS, "deprecated since v1.8; use \"storageClassName\" attribute instead");
const MODES: [&str; 4] = ["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];
const ALONE: &str = "ReadWriteOncePod";
const RESIZING: [&str; 5] = [
    "ControllerResizeInProgress",
    "ControllerResizeInfeasible",
    "NodeResizeInProgress",
    "NodeResizeInfeasible",
    "NodeResizePending",
];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "persistentvolumeclaims",
    short_names: &["pvc"],
    subresources: &[Subresource::STATUS],
    returns_deleted: true,
    columns: &[
        name_column(),
        column("Status", "Whether a volume is bound to the claim."),
        column("Volume", "The volume that is bound to the claim."),
        column("Capacity", "The capacity of the bound volume."),
        column("Access Modes", "The access modes of the bound volume."),
        column("StorageClass", "The requested storage class."),
        column("VolumeAttributesClass", "The class of the volume's attributes."),
        age_column(),
        wide("VolumeMode", "Whether a file system or a block device is requested."),
    ],
    cells,
    defaults,
    on_create: |claim| {
        let mut claim = PersistentVolumeClaim::edit(claim);
        claim.status().phase().set("Pending");
        drop_unknown_sources(&mut claim.spec());
        normalize_sources(&mut claim.spec());
    },
    on_update: |new, old| {
        let mut new = PersistentVolumeClaim::edit(new);
        let old = PersistentVolumeClaim::of(old).spec();
        if !old.data_source().is_set() && !old.data_source_ref().is_set() {
            drop_unknown_sources(&mut new.spec());
        }
        normalize_sources(&mut new.spec());
    },
    check,
    check_update,
    check_status_update,
    warnings,
    ..Kind::BASE.for_type(&types::CORE_V1_PERSISTENT_VOLUME_CLAIM)
};

fn warnings(claim: &Object, warnings: &mut Warnings) {
    warnings.annotations(claim.annotations(), &[OLD_CLASS], &Path::METADATA);
    spec_warnings(PersistentVolumeClaim::of(claim).spec(), &Path::SPEC, warnings);
}

/// Tells what is odd in the specification of a claim.
pub(crate) fn spec_warnings(spec: PersistentVolumeClaimSpec<'_>, path: &Path<'_>, warnings: &mut Warnings) {
    for (list, amounts) in [("limits", spec.resources().limits()), ("requests", spec.resources().requests())] {
        warnings.whole_bytes(amounts.as_map(), &["storage"], &path.field("resources").field(list));
    }
}

/// What a claim means where it says nothing; for those in templates too.
pub(crate) fn defaults(claim: &mut Struct) {
    let mut claim = PersistentVolumeClaim::edit(claim);
    claim.status().phase().set_default("Pending");
    claim.spec().volume_mode().set_default("Filesystem");
}

/// The older field has always been for claims and snapshots, and anything else in it was as if it were not there. So is a
/// source in another namespace, which is an alpha of Kubernetes.
fn drop_unknown_sources(spec: &mut PersistentVolumeClaimSpecMut<'_>) {
    if !spec.view().data_source_ref().namespace().unwrap_or_default().is_empty() {
        spec.data_source_ref().unset();
    }
    let known = [("", "PersistentVolumeClaim"), ("snapshot.storage.k8s.io", "VolumeSnapshot")];
    let source = (spec.view().data_source().api_group().unwrap_or_default(), spec.view().data_source().kind());
    if !spec.view().data_source_ref().is_set() && !known.contains(&source) {
        spec.data_source().unset();
    }
}

/// `dataSource` and `dataSourceRef` say the same, unless the source is in another namespace.
fn normalize_sources(spec: &mut PersistentVolumeClaimSpecMut<'_>) {
    let source = spec.view().data_source();
    let reference = spec.view().data_source_ref();
    match (source.as_struct().cloned(), reference.as_struct().cloned()) {
        (Some(source), None) => copy_source(spec.data_source_ref().make_struct(), &source),
        (None, Some(source)) if reference.namespace().is_none_or(str::is_empty) => {
            copy_source(spec.data_source().make_struct(), &source);
        }
        _ => {}
    }
}

/// Copies the fields that the two types of reference share.
fn copy_source(target: &mut Struct, source: &Struct) {
    for (field, _) in source.iter() {
        crate::strategy::copy_field(target, source, field.name);
    }
}

fn cells(claim: &Object) -> Vec<Cell> {
    let spec = PersistentVolumeClaim::of(claim).spec();
    let status = PersistentVolumeClaim::of(claim).status();
    let phase = if claim.is_deleting() { "Terminating" } else { status.phase() };
    let volume = spec.volume_name();
    let capacity = status.capacity().get("storage").and_then(Any::as_str);
    let (capacity, modes) = if volume.is_empty() {
        ("".into(), "".into())
    } else {
        (capacity.unwrap_or("0").into(), access_modes(status.access_modes()))
    };
    vec![
        phase.into(),
        volume.into(),
        capacity,
        modes,
        class(claim).into(),
        unset_or(spec.volume_attributes_class_name()),
        unset_or(spec.volume_mode()),
    ]
}

/// The cell of access modes: their short forms, each once.
pub(super) fn access_modes(modes: List<'_, &str>) -> Cell {
    let known = [("ReadWriteOnce", "RWO"), ("ReadOnlyMany", "ROX"), ("ReadWriteMany", "RWX"), (ALONE, "RWOP")];
    let given = known.iter().filter(|(mode, _)| modes.contains(mode));
    given.map(|(_, short)| *short).collect::<Vec<_>>().join(",").into()
}

/// The storage class of a volume or a claim.
pub(super) fn class(object: &Object) -> &str {
    storage_class_of(object).unwrap_or_default()
}

/// The cell of a text that may be missing.
pub(super) fn unset_or(text: Option<&str>) -> Cell {
    text.unwrap_or("<unset>").into()
}

fn check(claim: &Object, errors: &mut Errors) {
    let spec = PersistentVolumeClaim::of(claim).spec();
    check_spec(spec, &Path::SPEC, errors);
}

/// Everything wrong with the specification of a claim.
pub(crate) fn check_spec(spec: PersistentVolumeClaimSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let modes = spec.access_modes();
    if modes.is_empty() {
        errors.required(&path.field("accessModes"), "at least 1 access mode is required");
    }
    selector::check_object(spec.selector().as_node(), &path.field("selector"), errors);
    check_access_modes(modes, &path.field("accessModes"), errors);
    let resources = path.field("resources");
    let storage = resources.key("storage");
    match spec.resources().requests().get("storage").and_then(Any::as_node) {
        None => errors.required(&storage, ""),
        Some(amount) => {
            let before = errors.len();
            check_positive(amount, &storage, errors);
            if errors.len() == before {
                check_amount("storage", amount, &storage, errors);
            }
        }
    }
    check_class(spec.storage_class_name().unwrap_or_default(), &path.field("storageClassName"), errors);
    errors.check_one_of(&path.field("volumeMode"), spec.volume_mode(), &["Block", "Filesystem"]);
    check_sources(spec, path, errors);
    let attributes = path.field("volumeAttributesClassName");
    check_class(spec.volume_attributes_class_name().unwrap_or_default(), &attributes, errors);
}

/// Checks access modes: known ones, and what stands alone alone.
pub(crate) fn check_access_modes(modes: List<'_, &str>, path: &Path<'_>, errors: &mut Errors) {
    for mode in modes.iter().filter(|mode| !MODES.contains(mode)) {
        errors.not_supported(path, mode, &MODES);
    }
    if modes.contains(ALONE) && modes.iter().any(|mode| mode != ALONE && MODES.contains(&mode)) {
        errors.forbidden(path, "may not use ReadWriteOncePod with other access modes");
    }
}

/// Checks the name of a class, if there is one.
pub(super) fn check_class(name: &str, path: &Path<'_>, errors: &mut Errors) {
    errors.check_unless_empty(path, name, names::dns1123_subdomain);
}

/// Checks an amount that may be nothing, but not less.
pub(super) fn check_basic_amount(amount: &Node, path: &Path<'_>, errors: &mut Errors) {
    if let Some(quantity) = read(amount, path, errors).filter(|quantity| quantity.value() < 0) {
        errors.invalid(path, quantity.value(), "must be a valid resource quantity");
    }
}

fn check_sources(spec: PersistentVolumeClaimSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let source = TypedObjectReference::like(spec.data_source());
    let reference = spec.data_source_ref();
    for (name, source) in [("dataSource", source), ("dataSourceRef", reference)] {
        if source.is_set() {
            check_source(source, &path.field(name), errors);
        }
    }
    if !source.is_set() || !reference.is_set() {
        return;
    }
    // Kubernetes shows the path here, which has nothing to show.
    let shown = || Value::text("{}");
    if !reference.namespace().is_none_or(str::is_empty) {
        errors.invalid(path, shown(), "may not be specified when dataSourceRef.namespace is specified");
    } else if source.api_group() != reference.api_group()
        || source.kind() != reference.kind()
        || source.name() != reference.name()
    {
        errors.invalid(path, shown(), "must match dataSourceRef");
    }
}

fn check_source(source: TypedObjectReference<'_>, path: &Path<'_>, errors: &mut Errors) {
    errors.check_not_empty(&path.field("name"), source.name());
    errors.check_not_empty(&path.field("kind"), source.kind());
    let (group, kind) = (source.api_group().unwrap_or_default(), source.kind());
    if group.is_empty() && kind != "PersistentVolumeClaim" {
        errors.invalid(path, kind, "must be 'PersistentVolumeClaim' when referencing the default apiGroup");
    }
    errors.check_unless_empty(&path.field("apiGroup"), group, names::dns1123_subdomain);
    errors.check_unless_empty(&path.field("namespace"), source.namespace().unwrap_or_default(), names::dns1123_label);
}

/// A claim keeps its wish; only a bound one may grow or change its attributes, and a volume is named once.
fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    const GUARD: &str =
        "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims";
    let path = Path::SPEC;
    let spec = PersistentVolumeClaim::of(new).spec();
    let old_spec = PersistentVolumeClaim::of(old).spec();
    let mut allowed = new.clone();
    let mut editor = PersistentVolumeClaim::edit(&mut allowed);
    let mut kept = editor.spec();
    if old_spec.volume_name().is_empty() {
        kept.volume_name().unset();
    }
    let (was, is) = (old_spec.storage_class_name(), spec.storage_class_name().unwrap_or_default());
    let named = spec.storage_class_name().is_some() && was.is_none();
    // The class may move from the annotation to the field, but it stays the same class.
    let upgraded = named && old.annotation(CLASS) == Some(is) && class(new) == is;
    if named && old.annotation(CLASS).is_none_or(|class| class == is) {
        kept.storage_class_name().unset();
    }
    if PersistentVolumeClaim::of(new).status().phase() == "Bound" {
        if spec.resources().requests().is_set() {
            let size = old_spec.resources().requests().get("storage").unwrap_or_default();
            kept.resources().requests().entry("storage").copy_from(size);
        }
        if spec.volume_attributes_class_name().is_some() {
            match old_spec.volume_attributes_class_name() {
                Some(name) => kept.volume_attributes_class_name().set(name),
                None => kept.volume_attributes_class_name().unset(),
            }
        }
    }
    if !upgraded && new.annotation(CLASS) != old.annotation(CLASS) {
        let metadata = Path::METADATA;
        let value = new.annotation(CLASS).unwrap_or("").to_owned();
        errors.invalid(&metadata.field("annotations").key(CLASS), value, "field is immutable");
    }
    if kept.view() != old_spec {
        errors.forbidden(&path, GUARD);
    }
    check_size(PersistentVolumeClaim::of(new), PersistentVolumeClaim::of(old), errors);
    check_unchanged(spec.volume_mode(), old_spec.volume_mode(), &Path::Root.field("volumeMode"), errors);
    let attributes = path.field("volumeAttributesClassName");
    let has_attributes = PersistentVolumeClaim::of(old).status().current_volume_attributes_class_name().is_some();
    match (old_spec.volume_attributes_class_name(), spec.volume_attributes_class_name()) {
        (Some(_), None) => errors.forbidden(&attributes, "update from non-nil value to nil is forbidden"),
        (was, Some("")) if was != Some("") && (was.is_some() || has_attributes) => {
            errors.forbidden(&attributes, "update from non-nil value to an empty string is forbidden");
        }
        _ => {}
    }
}

/// A wish that could not be fulfilled may be taken back, but not below what there is.
fn check_size(new: PersistentVolumeClaim<'_>, old: PersistentVolumeClaim<'_>, errors: &mut Errors) {
    let size =
        |amounts: Entries<'_, Any<'_>>| amounts.get("storage").and_then(Any::as_quantity).unwrap_or(Quantity::ZERO);
    let requested = size(new.spec().resources().requests());
    if requested < size(old.spec().resources().requests()) && requested <= size(old.status().capacity()) {
        let path = Path::SPEC.field("resources");
        errors.forbidden(&path.field("requests").field("storage"), "field can not be less than status.capacity");
    }
}

fn check_status_update(new: &Object, _: &Object, errors: &mut Errors) {
    let new = PersistentVolumeClaim::of(new);
    let status = new.status();
    if new.spec().access_modes().is_empty() {
        errors.required(&Path::Root.field("Spec").field("accessModes"), "");
    }
    let path = Path::STATUS;
    for (name, amount) in entries(status.capacity().as_node()) {
        check_basic_amount(amount, &path.field("capacity").key(name), errors);
    }
    let statuses = path.field("allocatedResourceStatus");
    for (name, state) in status.allocated_resource_statuses().iter() {
        check_storage_name(name, &statuses, errors);
        if !RESIZING.contains(&state) {
            errors.not_supported(&statuses, name, &RESIZING);
        }
    }
    let allocated = path.field("allocatedResources");
    for (name, amount) in entries(status.allocated_resources().as_node()) {
        let before = errors.len();
        check_storage_name(name, &allocated, errors);
        if errors.len() == before {
            check_basic_amount(amount, &allocated.key(name), errors);
        }
    }
}

/// Of Kubernetes' own resources a volume has storage only.
fn check_storage_name(name: &str, path: &Path<'_>, errors: &mut Errors) {
    let problems = names::qualified_name(name);
    if problems.is_empty() && is_native(name) && name != "storage" {
        errors.not_supported(path, name, &["storage"]);
    }
    errors.invalid_each(path, name, problems);
}

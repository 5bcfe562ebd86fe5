//! The definition of a kind: names, scope, verbs, columns, selectable fields, and hooks for defaults and validation.
//!
//! Each [`Kind`] has one file, under `core/v1`, `apps/v1` and so on, and is listed in [`KINDS`](crate::kind::KINDS).

use apimachinery::{
    Struct, names,
    object::Object,
    schema::{self, Type, types},
    validation::Errors,
    view::{Unstructured, View as _, meta::v1::ObjectMeta},
};
use jiff::Timestamp;

use crate::meta;
use crate::table::{Cell, Column, Row, age_column, name_column};
use crate::warnings::Warnings;

pub(crate) mod custom;
mod fields;
mod metadata;
mod service_account;
mod validation;
mod view;

pub use custom::Custom;
pub use fields::{FieldFilter, SelectableField, field_paths};
pub(crate) use service_account::service_account;
pub use view::Deprecation;

/// Whether objects live in namespaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Every object is in a namespace.
    Namespaced,
    /// No object is.
    Cluster,
}

/// What makes `metadata.generation` grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Generation {
    /// The kind has no generation.
    Untracked,
    /// It stays 1: what counts of the object never changes.
    Constant,
    /// A change of `spec`.
    Spec,
    /// A change of `spec`, but a new object has no generation yet.
    SpecChanges,
    /// A change of `spec` or of annotations, which a Deployment hands down to its ReplicaSets.
    SpecOrAnnotations,
    /// A change of anything but metadata, or of labels.
    Content,
    /// A change of anything but metadata and status.
    Body,
    /// A change of anything but metadata, and but the status where that is written apart.
    Custom,
}

/// A subresource, as discovery lists it.
#[derive(Debug)]
pub struct Subresource {
    /// The last segment of its path.
    pub name: &'static str,
    /// The group of its body; with `version` empty if it is the parent's own kind.
    pub group: &'static str,
    /// The version of its body, or empty.
    pub version: &'static str,
    /// The kind of its body, or empty if the body is the parent itself.
    pub kind: &'static str,
    /// What can be done with it, sorted.
    pub verbs: &'static [&'static str],
}

impl Subresource {
    /// The `status` of a kind.
    pub(crate) const STATUS: Self = Self::part("status");

    /// The `scale` of a workload.
    pub(crate) const SCALE: Self =
        Self { name: "scale", group: "autoscaling", version: "v1", kind: "Scale", verbs: READ_AND_CHANGE };

    /// A subresource whose body has the group and version of its parent.
    pub(crate) const fn new(name: &'static str, kind: &'static str, verbs: &'static [&'static str]) -> Self {
        Self { name, group: "", version: "", kind, verbs }
    }

    /// A part of the parent that is read and changed by itself.
    pub(crate) const fn part(name: &'static str) -> Self {
        Self::new(name, "", READ_AND_CHANGE)
    }

    /// The kind of its body when it belongs to `parent`.
    pub fn kind_in(&self, parent: &Kind) -> &'static str {
        if self.kind.is_empty() { parent.kind } else { self.kind }
    }

    /// True for what is no object but a way to something else: `exec`, `attach`, `portforward`, `proxy`.
    pub fn is_connection(&self) -> bool {
        matches!(self.name, "attach" | "exec" | "portforward" | "proxy")
    }
}

/// The verbs of a `proxy` subresource.
pub const PROXY_VERBS: &[&str] = &["create", "delete", "get", "patch", "update"];

/// A subresource that has the form of the object and rules of its own.
#[derive(Debug)]
pub struct Part {
    /// The last segment of its path.
    pub name: &'static str,
    /// Makes a draft the old object with nothing but this part changed.
    pub prepare: fn(&mut Object, &Object),
    /// Finds everything wrong with the change, besides what is wrong with the new object.
    pub check: fn(&Object, &Object, &mut Errors),
}

/// How the `scale` subresource reads and writes a kind.
#[derive(Clone, Copy, Debug)]
pub struct ScaleFields {
    /// The desired count.
    pub replicas: &'static str,
    /// The observed count.
    pub status_replicas: &'static str,
    /// The label selector of the counted objects.
    pub selector: &'static str,
}

/// How bodies of a kind and of the kind as which it is stored become each other. Nothing may be lost on the way there
/// and back: an update that changes nothing must find the same bytes.
#[derive(Clone, Copy, Debug)]
pub struct Conversion {
    /// Makes the stored body.
    pub to_stored: fn(Struct) -> Struct,
    /// Makes the body of this kind.
    pub from_stored: fn(Struct) -> Struct,
}

/// All verbs of a stored kind.
pub const ALL_VERBS: &[&str] = &["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];
/// All verbs but the deletion of many at once.
pub const VERBS_WITHOUT_DELETECOLLECTION: &[&str] = &["create", "delete", "get", "list", "patch", "update", "watch"];
/// What can be done with a question that is answered and forgotten.
pub const CREATE_ONLY: &[&str] = &["create"];
/// What can be done with a status or a scale.
pub const READ_AND_CHANGE: &[&str] = &["get", "patch", "update"];

/// The rules by which names are checked: what is wrong with a name, nothing if it is good.
pub type NameRule = fn(&str) -> Vec<String>;

/// Everything the API server knows about a kind.
pub struct Kind {
    /// API group; empty for the core group.
    pub group: &'static str,
    /// Version within the group.
    pub version: &'static str,
    /// Resource name in URLs.
    pub plural: &'static str,
    /// Name of the kind.
    pub kind: &'static str,
    /// What kubectl also calls it.
    pub short_names: &'static [&'static str],
    /// Groups of kinds such as `all`.
    pub categories: &'static [&'static str],
    /// Whether objects live in namespaces.
    pub scope: Scope,
    /// What can be done with objects, sorted.
    pub verbs: &'static [&'static str],
    /// Subresources, sorted by name.
    pub subresources: &'static [Subresource],
    /// Subresources among them that have the form of the object, status aside.
    pub parts: &'static [Part],
    /// The shape of the body.
    pub ty: Type,
    /// Whether objects are stored; otherwise a create is answered and forgotten, and what can be read is made up then.
    pub stored: bool,
    /// The kind as which objects are stored, if it is another one.
    pub stored_as: Option<&'static Self>,
    /// How the two become each other; without it they have the same shape, and only the envelope differs.
    pub conversion: Option<Conversion>,
    /// Fields for field selectors, besides `metadata.name` and `metadata.namespace`.
    pub selectable: &'static [SelectableField],
    /// Their paths in the stored object, in the same order: what its header holds.
    pub field_paths: &'static [&'static str],
    /// Columns of the Table form.
    pub columns: &'static [Column],
    /// The cells of an object in the Table form, without those of the columns Name, Age and Created At.
    pub cells: fn(&Object) -> Vec<Cell>,
    /// Makes the whole row instead, for a kind that marks its name or whose own cells depend on the time.
    pub row: Option<fn(&Object, Timestamp) -> Row>,
    /// What `metadata.name` must look like.
    pub name_rule: NameRule,
    /// Whether an object that comes without any name is given one.
    pub names_nameless: bool,
    /// What makes the generation grow.
    pub generation: Generation,
    /// Whether a PUT to an absent name creates.
    pub create_on_update: bool,
    /// Whether a PUT without resourceVersion is allowed.
    pub unconditional_update: bool,
    /// Seconds after the last write at which an object disappears by itself.
    pub lifetime_seconds: Option<u32>,
    /// The scale subresource, if there is one.
    pub scale: Option<ScaleFields>,
    /// Whether a deletion answers with the deleted object rather than with a Status.
    pub returns_deleted: bool,
    /// Whether the children of a deleted object stay, unless the client says otherwise.
    pub orphan_by_default: bool,
    /// What a write to the object itself resets, where that is more than the status: nobody owns it.
    pub reset: &'static [&'static str],
    /// Why the kind should no longer be used.
    pub deprecation: Option<Deprecation>,
    /// Fields that only this version had, which mean nothing any more: manifests may have them, objects do not.
    pub retired: &'static [&'static str],
    /// Whether it is served although nobody asked for it by `--runtime-config`.
    pub served_by_default: bool,
    /// Fills in what the API promises for absent fields.
    pub defaults: fn(&mut Struct),
    /// Whether a new object keeps the status it comes with, although the status is written apart later.
    pub created_with_status: bool,
    /// Clears or sets what only the server may set on a new object.
    pub on_create: fn(&mut Object),
    /// Keeps what an update of the main resource may not touch.
    pub on_update: fn(&mut Object, &Object),
    /// Keeps what an update of the status may not touch.
    pub on_status_update: fn(&mut Object, &Object),
    /// Finds everything wrong with an object.
    pub check: fn(&Object, &mut Errors),
    /// Finds what is wrong with a new object only, besides `check`.
    pub check_create: fn(&Object, &mut Errors),
    /// Finds everything wrong with a change, besides `check` of the new object.
    pub check_update: fn(&Object, &Object, &mut Errors),
    /// Finds everything wrong with a change of the status.
    pub check_status_update: fn(&Object, &Object, &mut Errors),
    /// Seconds between a deletion and the end of the object, given the wish of the client; 0 is at once.
    /// Nothing for those that always go at once.
    pub grace: Option<fn(&Object, Option<i64>) -> i64>,
    /// Why the object of this name may not be deleted by name; nothing if it may.
    pub undeletable: fn(&str) -> Option<&'static str>,
    /// Marks an object whose deletion begins.
    pub on_delete: fn(&mut Object),
    /// Whether something other than metadata.finalizers still holds an object whose deletion has begun.
    pub held: fn(&Object) -> bool,
    /// Where the name of an object becomes part of a host's; empty if nowhere.
    pub host_names: &'static str,
    /// What to tell the client of an object that is accepted.
    pub warnings: fn(&Object, &mut Warnings),
    /// What a kind has that was defined at run time: a schema in place of the hooks.
    pub custom: Option<&'static Custom>,
}

/// The form in which warnings to clients name a kind, such as `apps/v1 Deployment`.
impl std::fmt::Debug for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{} {}", self.group, self.version, self.kind)
    }
}

const NAME_AND_AGE: &[Column] = &[name_column(), age_column()];

impl Kind {
    /// A stored, namespaced kind without any rule of its own; every kind's file overrides what it has.
    pub const BASE: Self = Self {
        group: "",
        version: "v1",
        plural: "",
        kind: "",
        short_names: &[],
        categories: &[],
        scope: Scope::Namespaced,
        verbs: ALL_VERBS,
        subresources: &[],
        parts: &[],
        ty: &types::META_V1_STATUS,
        stored: true,
        stored_as: None,
        conversion: None,
        selectable: &[],
        field_paths: &[],
        columns: NAME_AND_AGE,
        cells: |_| Vec::new(),
        row: None,
        name_rule: names::dns1123_subdomain,
        names_nameless: false,
        generation: Generation::Untracked,
        create_on_update: false,
        unconditional_update: true,
        lifetime_seconds: None,
        scale: None,
        returns_deleted: false,
        orphan_by_default: false,
        reset: &[],
        deprecation: None,
        retired: &[],
        served_by_default: true,
        defaults: |_| {},
        created_with_status: false,
        on_create: |_| {},
        on_update: |_, _| {},
        on_status_update: |_, _| {},
        check: |_, _| {},
        check_create: |_, _| {},
        check_update: |_, _, _| {},
        check_status_update: |_, _, _| {},
        grace: None,
        undeletable: |_| None,
        on_delete: |_| {},
        held: |_| false,
        host_names: "",
        warnings: |_, _| {},
        custom: None,
    };

    /// A question that is answered and forgotten; override group, plural, type and rules.
    pub const QUESTION: Self =
        Self { scope: Scope::Cluster, verbs: CREATE_ONLY, stored: false, name_rule: |_| Vec::new(), ..Self::BASE };

    /// Takes the shape, the group, the version and the kind's name from a type of the schema.
    pub const fn for_type(self, ty: Type) -> Self {
        Self { group: ty.group, version: ty.version, kind: ty.name, ty, ..self }
    }

    /// The resource name of one object, such as `deployment`.
    pub fn singular(&self) -> String {
        self.custom.map_or_else(|| self.kind.to_ascii_lowercase(), |custom| custom.singular.to_owned())
    }

    /// `apps/v1`, or `v1` for the core group.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.to_owned() } else { format!("{}/{}", self.group, self.version) }
    }

    /// The kind as which objects are stored: this one, or the one it is a view of.
    pub fn storage(&'static self) -> &'static Self {
        self.stored_as.unwrap_or(self)
    }

    /// The kind under whose name the schema has the shape: this one, unless it is a mere view.
    pub fn shape(&self) -> &Self {
        if self.conversion.is_some() { self } else { self.stored_as.unwrap_or(self) }
    }

    /// An object of this kind as it is stored.
    pub fn to_stored(&'static self, mut object: Object) -> Object {
        if let Some(conversion) = &self.conversion {
            object.body = (conversion.to_stored)(object.body);
        }
        self.storage().named(object)
    }

    /// A stored object as it is served.
    pub fn from_stored(&self, mut object: Object) -> Object {
        if let Some(conversion) = &self.conversion {
            object.body = (conversion.from_stored)(object.body);
        }
        self.named(object)
    }

    fn named(&self, mut object: Object) -> Object {
        object.api_version = self.api_version().into();
        object.kind = self.kind.into();
        object
    }

    /// The shape of a list of objects, if there are lists.
    pub fn list_type(&self) -> Option<Type> {
        let kind = self.shape();
        schema::object_type(kind.group, kind.version, &kind.list_kind()).filter(|_| kind.verbs.contains(&"list"))
    }

    /// The kind of a list of objects.
    pub fn list_kind(&self) -> String {
        self.custom.map_or_else(|| format!("{}List", self.kind), |custom| custom.list_kind().to_owned())
    }

    /// Whether what is served is what is stored, byte for byte but for the resourceVersion.
    pub const fn served_as_stored(&self) -> bool {
        self.stored_as.is_none() && self.custom.is_none()
    }

    /// Whether objects live in namespaces.
    pub const fn is_namespaced(&self) -> bool {
        matches!(self.scope, Scope::Namespaced)
    }

    /// The subresource of this name.
    pub fn subresource(&self, name: &str) -> Option<&'static Subresource> {
        self.subresources.iter().find(|subresource| subresource.name == name)
    }

    /// The part of this name.
    pub fn part(&self, name: &str) -> Option<&'static Part> {
        self.parts.iter().find(|part| part.name == name)
    }

    /// Whether the status is written through its own subresource.
    pub fn has_status(&self) -> bool {
        self.subresource("status").is_some()
    }

    /// Whether a field selector may name the field.
    pub fn is_selectable(&self, label: &str) -> bool {
        label == "metadata.name"
            || label == "metadata.namespace" && self.is_namespaced()
            || self.selectable.iter().any(|field| field.label == label)
    }

    /// The group, printed with the plural.
    pub const fn resource(&self) -> crate::status::Grouped<'static> {
        crate::status::Grouped::new(self.group, self.plural)
    }

    /// The group, printed with the kind.
    pub const fn grouped_kind(&self) -> crate::status::Grouped<'static> {
        crate::status::Grouped::new(self.group, self.kind)
    }

    /// Fields that a write to `subresource` (empty: the object itself) resets, and so cannot own.
    pub fn reset_fields(&self, subresource: &str) -> &'static [&'static str] {
        match subresource {
            "" if !self.reset.is_empty() => self.reset,
            "" if self.has_status() => &["status"],
            "status" => self.reset_by_status(),
            "approval" => &["spec"],
            _ => &[],
        }
    }

    /// What a write to the status cannot change. Kubernetes decides for each kind how much of the metadata that is.
    fn reset_by_status(&self) -> &'static [&'static str] {
        const ALL: &[&str] = &["spec", "metadata"];
        match self.kind {
            _ if self.custom.is_some() => ALL,
            "APIService"
            | "DeviceTaintRule"
            | "FlowSchema"
            | "PodCertificateRequest"
            | "PriorityLevelConfiguration" => ALL,
            "ResourceClaim" | "ServiceCIDR" | "StorageVersionMigration" | "ValidatingAdmissionPolicy" => ALL,
            "PodGroup" | "VolumeAttachment" => ALL,
            "Deployment" => &["spec", "metadata.labels"],
            // A node could have a pod deleted through an owner that does not exist.
            "Pod" => &["spec", "metadata.ownerReferences", "metadata.deletionTimestamp"],
            _ => &["spec"],
        }
    }

    /// Brings quantities into canonical form and fills in what the API promises for absent fields.
    pub fn default(&self, object: &mut Object) {
        object.body.canonical_quantities();
        (self.defaults)(&mut object.body);
        if let Some(custom) = self.custom {
            custom.default(&mut object.body);
        }
    }

    /// Clears the status and starts the generation.
    pub fn prepare_for_create(&self, object: &mut Object) {
        if self.has_status() && !self.created_with_status {
            Unstructured::edit(&mut *object).status().unset();
            if let Some(custom) = self.custom.filter(|custom| custom.has_default_status()) {
                custom.default(&mut object.body);
            }
        }
        if !matches!(self.generation, Generation::Untracked | Generation::SpecChanges) {
            ObjectMeta::edit(object.metadata_mut()).generation().set(1);
        }
        (self.on_create)(object);
    }

    /// Keeps the status of `old` and lets the generation grow if the change calls for it.
    pub fn prepare_for_update(&self, new: &mut Object, old: &Object) {
        if self.has_status() {
            copy_field(&mut new.body, &old.body, "status");
        }
        if self.custom.is_none() {
            service_account::keep_account_fields(self.kind, new, old);
        }
        (self.on_update)(new, old);
        self.renew_generation(new, old);
    }

    /// Keeps everything of `old` but the status and the metadata that this kind lets change with it.
    pub fn prepare_for_status_update(&self, new: &mut Object, old: &Object) {
        for field in self.ty.fields {
            if !matches!(field.name, "status" | "metadata") {
                copy_field(&mut new.body, &old.body, field.name);
            }
        }
        meta::copy(new, old, "generation");
        for path in self.reset_by_status() {
            if *path == "metadata" {
                self.keep_metadata(new, old);
            } else if let Some(field) = path.strip_prefix("metadata.") {
                meta::copy(new, old, field);
            }
        }
        (self.on_status_update)(new, old);
    }

    /// Undoes what a status update changes in the metadata. What is not undone is left to validation, as in Kubernetes.
    fn keep_metadata(&self, new: &mut Object, old: &Object) {
        if self.custom.is_some() || matches!(self.kind, "FlowSchema" | "PriorityLevelConfiguration") {
            return meta::keep_all(new, old);
        }
        for field in ["labels", "annotations", "finalizers", "ownerReferences"] {
            meta::copy(new, old, field);
        }
        if self.kind != "APIService" {
            meta::copy(new, old, "deletionTimestamp");
        }
    }

    /// Keeps everything of `old` but a part.
    pub fn prepare_for_part_update(&self, part: &str, new: &mut Object, old: &Object) {
        let Some(part) = self.part(part) else { return };
        (part.prepare)(new, old);
        self.renew_generation(new, old);
    }

    fn renew_generation(&self, new: &mut Object, old: &Object) {
        meta::copy(new, old, "generation");
        if self.generation_grows(new, old) {
            Unstructured::edit(new).metadata().generation().set(old.generation() + 1);
        }
    }

    fn generation_grows(&self, new: &Object, old: &Object) -> bool {
        let has_new_spec = || Unstructured::of(new).spec() != Unstructured::of(old).spec();
        let has_new_field = |is_status_apart: bool| {
            let is_apart = |name: &str| name == "metadata" || name == "status" && is_status_apart;
            // By index: the fields of custom resources may have dots in their names.
            let mut fields = (0..=u16::MAX).zip(self.ty.fields).filter(|(_, field)| !is_apart(field.name));
            fields.any(|(index, _)| new.body.by_index(index) != old.body.by_index(index))
        };

        match self.generation {
            Generation::Untracked | Generation::Constant => false,
            Generation::Spec | Generation::SpecChanges => has_new_spec(),
            Generation::SpecOrAnnotations => has_new_spec() || new.annotations() != old.annotations(),
            Generation::Custom => has_new_field(self.has_status()),
            Generation::Content => new.labels() != old.labels() || has_new_field(false),
            Generation::Body => has_new_field(true),
        }
    }

    /// What to tell the client of an object that is accepted: of an old one only if what counts of it has changed.
    pub fn advise(&self, new: &Object, old: Option<&Object>) -> Warnings {
        let mut warnings = Warnings::default();
        if old.is_none() && !self.host_names.is_empty() {
            warnings.host_name(new.name(), self.host_names);
        }
        if self.custom.is_some() {
            meta::finalizer_warnings(new, old, &mut warnings);
        }
        let counts = |old: &Object| self.generation == Generation::Untracked || old.generation() != new.generation();
        if old.is_none_or(counts) {
            (self.warnings)(new, &mut warnings);
        }
        warnings
    }

    /// Seconds between the deletion of `object` and its end.
    pub fn grace_seconds(&self, object: &Object, requested: Option<i64>) -> i64 {
        self.grace.map_or(0, |grace| grace(object, requested))
    }

    /// The Table row of an object.
    pub fn table_row(&self, object: &Object, now: Timestamp) -> Row {
        let row = match (self.custom, self.row) {
            (Some(custom), _) => custom.row(object, now),
            (None, Some(row)) => row(object, now),
            (None, None) => Row::with_metadata((self.cells)(object), self.columns, object, now),
        };
        debug_assert_eq!(row.cells.len(), self.columns.len(), "{self:?}: one cell for each column");
        row
    }
}

/// Makes `name` in `new` what it is in `old`.
pub(crate) fn copy_field(new: &mut Struct, old: &Struct, name: &str) {
    // By index: the fields of custom resources may have dots in their names.
    let Some((index, _)) = new.ty().field(name) else { return };
    match old.get(name) {
        Some(node) => new.put(index, node.clone()),
        None => drop(new.take(index)),
    }
}

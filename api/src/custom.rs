//! Custom resources: compiles a CustomResourceDefinition into one [`Kind`] per version.
//!
//! Types and kinds are `'static`, even when created at run time, so nothing has to count references. They are never
//! freed, so they are kept small and interned: a [`Compiler`] creates nothing new for a CRD that is recreated or
//! changes only its schema. Schemas are large and change often, so they are kept outside the kind, in a replaceable
//! [`Slot`](apimachinery::structural::Slot).

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::{
    schema::{FieldDef, FieldKind, PatchStrategy, Topology, Type, TypeDef, types},
    structural::{Property, Slot, Structural},
};

use crate::json_path::JsonPath;
use crate::strategy::custom::{Slots, Source};
use crate::strategy::{ALL_VERBS, Deprecation, Generation, Kind, ScaleFields, Scope, SelectableField, Subresource};
use crate::table::{Column, age_column, name_column};
use crate::validation_rules::Level;

mod definition;

pub use definition::{Definition, Version};

pub use crate::strategy::Custom;
pub use crate::validation_rules::RuleHost;

/// What is left to do with the objects of a definition that is being deleted: anything but making new ones.
const VERBS_WHILE_DELETED: &[&str] = &["delete", "deletecollection", "get", "list", "patch", "update", "watch"];

/// Makes kinds of definitions.
#[derive(Default)]
pub struct Compiler {
    texts: BTreeSet<&'static str>,
    slots: BTreeMap<(String, String, String), &'static Slots>,
    kinds: BTreeMap<String, &'static Kind>,
}

impl Compiler {
    /// The kinds of a definition: one for each version that is served, under the names that were accepted. The schemas
    /// in their slots are those of the definition from now on.
    pub fn kinds(&mut self, definition: &Definition<'_>) -> Vec<&'static Kind> {
        // Objects that nobody can reach have to go with their definition, too.
        self.kinds_of(definition, &|version| version.is_served() || definition.is_deleting() && version.is_storage())
    }

    /// As [`Self::kinds`], with the versions that are not served: objects may still be stored in them.
    pub fn all_kinds(&mut self, definition: &Definition<'_>) -> Vec<&'static Kind> {
        self.kinds_of(definition, &|_| true)
    }

    fn kinds_of(&mut self, definition: &Definition<'_>, wanted: &dyn Fn(&Version<'_>) -> bool) -> Vec<&'static Kind> {
        let Some(storage) = definition.versions().find(Version::is_storage) else { return vec![] };
        let stored = self.kind(definition, &storage, None);
        let versions = definition.versions().filter(|version| wanted(version));
        versions
            .map(|version| match version.name() == storage.name() {
                true => stored,
                false => self.kind(definition, &version, Some(stored)),
            })
            .collect()
    }

    /// Forgets the schemas of a definition that is gone.
    pub fn forget(&mut self, definition: &Definition<'_>) {
        for version in definition.versions() {
            let slots = self.slots(definition, &version);
            slots.schema.store(Structural::default());
            slots.rules.store(None);
        }
    }

    fn slots(&mut self, definition: &Definition<'_>, version: &Version<'_>) -> &'static Slots {
        let key = (definition.group().to_owned(), version.name().to_owned(), definition.plural().to_owned());
        self.slots.entry(key).or_insert_with(|| Box::leak(Box::default()))
    }

    fn text(&mut self, text: &str) -> &'static str {
        if let Some(known) = self.texts.get(text) {
            return known;
        }
        let text: &'static str = String::leak(text.to_owned());
        self.texts.insert(text);
        text
    }

    fn list(&mut self, texts: &[&str]) -> &'static [&'static str] {
        Vec::leak(texts.iter().map(|text| self.text(text)).collect())
    }

    fn kind(
        &mut self,
        definition: &Definition<'_>,
        version: &Version<'_>,
        stored_as: Option<&'static Kind>,
    ) -> &'static Kind {
        let (slots, json) = (self.slots(definition, version), version.schema());
        let schema = Structural::parse(&json);
        let fields = root_fields(&schema, version);
        slots.schema.store(schema);
        slots.rules.store(Level::of(&json).map(Into::into));
        let key = format!("{}{fields:?}{stored_as:p}", definition.shape(version), stored_as = option(stored_as));
        if let Some(known) = self.kinds.get(&key) {
            return known;
        }
        let kind = self.make(definition, version, stored_as, slots, &fields);
        self.kinds.insert(key, kind);
        kind
    }

    fn make(
        &mut self,
        definition: &Definition<'_>,
        version: &Version<'_>,
        stored_as: Option<&'static Kind>,
        slots: &'static Slots,
        fields: &[String],
    ) -> &'static Kind {
        let names = definition.names();
        let kind = self.text(names.kind());
        let (columns, cells) = self.columns(version);
        let selectable: Vec<SelectableField> =
            version.selectable().map(|path| SelectableField::text(self.text(path))).collect();
        let field_paths = Vec::leak(selectable.iter().map(|field| field.path).collect());
        let has_conversion_webhook = definition.has_conversion_webhook();
        let singular = self.text(names.singular());
        let custom = Custom { slots, list_kind: self.text(names.list_kind()), singular, cells, has_conversion_webhook };
        let warning = self.text(&definition.deprecation(version));
        Box::leak(Box::new(Kind {
            group: self.text(definition.group()),
            version: self.text(version.name()),
            plural: self.text(definition.plural()),
            kind,
            short_names: self.list(&names.short_names().to_vec()),
            categories: self.list(&names.categories().to_vec()),
            scope: if definition.is_namespaced() { Scope::Namespaced } else { Scope::Cluster },
            verbs: if definition.is_deleting() { VERBS_WHILE_DELETED } else { ALL_VERBS },
            subresources: Self::subresources(version),
            ty: self.ty(kind, &slots.schema, fields),
            stored_as,
            selectable: Vec::leak(selectable),
            field_paths,
            columns,
            generation: Generation::Custom,
            unconditional_update: false,
            scale: self.scale(version),
            deprecation: (!warning.is_empty()).then_some(Deprecation::Text(warning)),
            custom: Some(Box::leak(Box::new(custom))),
            ..Kind::BASE
        }))
    }

    /// Metadata, then every property of the schema, then the place for what is kept without a name.
    fn ty(&mut self, kind: &'static str, slot: &'static Slot, names: &[String]) -> Type {
        let metadata = FieldKind::Struct(&types::META_V1_OBJECT_META);
        let mut fields = vec![FieldDef { name: "metadata", kind: metadata, pointer: false, ..OPEN }];
        for name in names {
            let name = self.text(name);
            let property: &'static Property = Box::leak(Box::new(Property::new(slot, name)));
            fields.push(FieldDef { name, kind: FieldKind::Open(property), ..OPEN });
        }
        let mut by_name: Vec<u16> = (0..u16::try_from(fields.len()).unwrap_or(u16::MAX)).collect();
        by_name.sort_by_key(|index| fields[usize::from(*index)].name);
        Box::leak(Box::new(TypeDef {
            name: kind,
            package: "custom/v1",
            group: "custom",
            version: "v1",
            object: true,
            atomic: false,
            quantities: false,
            fields: Vec::leak(fields),
            by_name: Vec::leak(by_name),
            wire: &[],
        }))
    }

    fn subresources(version: &Version<'_>) -> &'static [Subresource] {
        let mut subresources = vec![];
        if version.has_status() {
            subresources.push(Subresource::STATUS);
        }
        if version.scale().is_some() {
            subresources.push(Subresource::SCALE);
        }
        Vec::leak(subresources)
    }

    fn scale(&mut self, version: &Version<'_>) -> Option<ScaleFields> {
        let [replicas, status_replicas, selector] = version.scale()?;
        Some(ScaleFields {
            replicas: self.text(replicas),
            status_replicas: self.text(status_replicas),
            selector: self.text(selector),
        })
    }

    fn columns(&mut self, version: &Version<'_>) -> (&'static [Column], Box<[Source]>) {
        let (mut columns, mut cells) = (vec![name_column()], vec![]);
        for column in version.columns() {
            let ty = self.text(column.type_());
            let source = format!("Custom resource definition column (in JSONPath format): {}", column.json_path());
            columns.push(Column {
                name: self.text(column.name()),
                kind: ty,
                format: self.text(column.format()),
                description: self.text(if column.description().is_empty() { &source } else { column.description() }),
                priority: i32::try_from(column.priority()).unwrap_or(0),
            });
            cells.push(Source { path: JsonPath::parse(column.json_path()).ok(), ty });
        }
        if cells.is_empty() {
            columns.push(Column { kind: "date", ..age_column() });
            cells.push(Source { path: JsonPath::parse(".metadata.creationTimestamp").ok(), ty: "date" });
        }
        (Vec::leak(columns), cells.into())
    }
}

/// A field that is there or not, whatever is in it.
const OPEN: FieldDef = FieldDef {
    values: &[],
    name: "",
    kind: FieldKind::Raw,
    place: 0,
    pointer: true,
    omit_empty: true,
    omit_zero: false,
    envelope: "",
    topology: Topology::Natural,
    patch: PatchStrategy { merge: false, retain_keys: false, replace: false, merge_key: "" },
    default: "",
};

fn option<T>(value: Option<&'static T>) -> *const T {
    value.map_or(std::ptr::null(), |value| value)
}

/// The names of the fields at the root. Where unknown ones are kept, the two that have a meaning are there always.
fn root_fields(schema: &Structural, version: &Version<'_>) -> Vec<String> {
    let own = |name: &&str| !matches!(*name, "apiVersion" | "kind" | "metadata");
    let mut names: BTreeSet<&str> = schema.property_names().filter(own).collect();
    let open = schema.preserves_unknown_fields();
    if open {
        names.insert("spec");
        if version.has_status() {
            names.insert("status");
        }
    }
    let rest = open.then(String::new);
    names.into_iter().map(str::to_owned).chain(rest).collect()
}

#[cfg(test)]
pub(crate) mod tests;

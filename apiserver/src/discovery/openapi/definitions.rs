//! OpenAPI definitions of built-in types, from the schema tables.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::kind::Kind;
use apimachinery::{
    collect::CollectMap as _,
    schema::{self, FieldDef, FieldKind, PatchStrategy, Topology, Type, types},
    view::{View as _, apiextensions::v1::JSONSchemaProps},
};
use serde_json::{Map, Value, json};

use super::descriptions::Description;
use super::{Dialect, KindsOfShapes, custom};

/// The definitions that a document refers to: those with a type, and those of leaf values.
#[derive(Default)]
pub(super) struct Used {
    types: BTreeMap<String, Type>,
    leaves: BTreeSet<&'static str>,
}

const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1";
const AGGREGATOR: &str = "io.k8s.kube-aggregator.pkg.apis.apiregistration.v1";
const TIME: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.Time";
const MICRO_TIME: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.MicroTime";
const DURATION: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.Duration";
const FIELDS: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.FieldsV1";
const PATCH: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.Patch";
const QUANTITY: &str = "io.k8s.apimachinery.pkg.api.resource.Quantity";
const INT_OR_STRING: &str = "io.k8s.apimachinery.pkg.util.intstr.IntOrString";
const RAW: &str = "io.k8s.apimachinery.pkg.runtime.RawExtension";
/// Any JSON, where a schema gives a value: not only an object.
const JSON: &str = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSON";

fn string(format: &str) -> Value {
    if format.is_empty() { json!({ "type": "string" }) } else { json!({ "type": "string", "format": format }) }
}

/// The schema of a value that is no struct but has a definition of its own.
fn leaf(name: &str, dialect: Dialect) -> Value {
    match (name, dialect) {
        (TIME | MICRO_TIME, _) => string("date-time"),
        (DURATION, _) | (QUANTITY, Dialect::V2) => string(""),
        (QUANTITY, Dialect::V3) => json!({ "oneOf": [{ "type": "string" }, { "type": "number" }] }),
        (INT_OR_STRING, Dialect::V2) => string("int-or-string"),
        (INT_OR_STRING, Dialect::V3) => {
            json!({ "oneOf": [{ "type": "integer" }, { "type": "string" }], "format": "int-or-string" })
        }
        (JSON, _) => json!({}),
        _ => json!({ "type": "object" }),
    }
}

/// The full name of a type's definition: `io.k8s.api.core.v1.Pod`.
fn name_of(ty: Type) -> String {
    match ty.package {
        "meta/v1" => format!("{META}.{}", ty.name),
        "apiextensions/v1" => format!("io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.{}", ty.name),
        "apiregistration/v1" => format!("{AGGREGATOR}.{}", ty.name),
        package => format!("io.k8s.api.{}.{}", package.replace('/', "."), ty.name),
    }
}

impl Used {
    /// Refers to a list of objects of a kind that users defined.
    pub(super) fn list(&mut self, kind: &Kind, dialect: Dialect) -> Value {
        self.add(name_of(&types::META_V1_LIST_META), &types::META_V1_LIST_META);
        dialect.reference(&custom::list_name(kind))
    }

    /// Refers to a type in an operation on this kind, which brings everything below the type into the document.
    pub(super) fn reference(&mut self, kind: &Kind, ty: Type, dialect: Dialect) -> Value {
        if kind.custom.is_some() && kind.ty == ty {
            self.add(name_of(&types::META_V1_OBJECT_META), &types::META_V1_OBJECT_META);
            return dialect.reference(&custom::name(kind));
        }
        let name = name_of(ty);
        let reference = dialect.reference(&name);
        self.add(name, ty);
        reference
    }

    /// Refers to the body of a patch, which has no shape.
    pub(super) fn patch(&mut self, dialect: Dialect) -> Value {
        self.leaves.insert(PATCH);
        dialect.reference(PATCH)
    }

    fn add(&mut self, name: String, ty: Type) {
        if self.types.insert(name, ty).is_none() {
            for field in ty.fields {
                self.add_below(ty, &field.kind);
            }
        }
    }

    fn add_below(&mut self, owner: Type, kind: &FieldKind) {
        match kind {
            FieldKind::Struct(ty) => self.add(name_of(ty), ty),
            // What else may stand there is told in words alone, as upstream does.
            FieldKind::OrBool(_) | FieldKind::OrList(_) | FieldKind::Open(_) => {}
            FieldKind::List(inner) | FieldKind::Map(inner) => self.add_below(owner, inner),
            kind => self.leaves.extend(leaf_name(owner, kind)),
        }
    }
}

fn leaf_name(owner: Type, kind: &FieldKind) -> Option<&'static str> {
    Some(match kind {
        FieldKind::Raw if owner.package == "apiextensions/v1" => JSON,
        FieldKind::Time => TIME,
        FieldKind::MicroTime => MICRO_TIME,
        FieldKind::Duration => DURATION,
        FieldKind::Quantity => QUANTITY,
        FieldKind::IntOrString => INT_OR_STRING,
        FieldKind::Raw => RAW,
        FieldKind::FieldsV1 => FIELDS,
        _ => return None,
    })
}

/// The definitions of the built-in types that were referred to, with their names.
pub(super) fn all(used: Used, kinds: Arc<KindsOfShapes>, dialect: Dialect) -> impl Iterator<Item = (String, Value)> {
    let leaves = used.leaves.into_iter().map(move |name| {
        let mut schema = leaf(name, dialect);
        if let Some(text) = Description::of(name).and_then(|description| description.text()) {
            JSONSchemaProps::edit(&mut schema).description().set_json(text.clone());
        }
        (name.to_owned(), schema)
    });
    let types = used.types.into_iter().map(move |(name, ty)| {
        let schema = definition(&name, ty, &kinds, dialect);
        (name, schema)
    });
    leaves.chain(types)
}

fn definition(name: &str, ty: Type, kinds: &KindsOfShapes, dialect: Dialect) -> Value {
    let description = Description::of(name);
    let mut schema = json!({ "type": "object" });
    let mut editor = JSONSchemaProps::edit(&mut schema);
    let list_of = ty.name.strip_suffix("List").filter(|_| description.is_none());
    match (&description, list_of) {
        (Some(description), _) => {
            if let Some(text) = description.text() {
                editor.description().set_json(text.clone());
            }
            if let Some(required) = description.required() {
                editor.required().set_json(required);
            }
        }
        (None, Some(kind)) => {
            editor.description().set(format!("{} is a list of objects of the kind {kind}.", ty.name));
            editor.required().push("items");
        }
        (None, None) => {}
    }
    let mut properties = Map::new();
    if ty.object {
        for field in ["apiVersion", "kind"] {
            properties.insert(field.to_owned(), custom::type_field(field));
        }
    }
    for field in ty.fields {
        let text = description.as_ref().and_then(|description| description.field(field.name));
        let text = text.cloned().or_else(|| list_of.map(|kind| custom::list_field(field.name, kind)));
        properties.insert(field.name.to_owned(), property(ty, field, text, dialect));
    }
    if !properties.is_empty() {
        editor.properties().set_json(properties);
    }
    if ty.atomic {
        editor.x_kubernetes_map_type().set("atomic");
    }
    if let Some(kinds) = kinds.get(name) {
        schema["x-kubernetes-group-version-kind"] = kinds.clone();
    }
    schema
}

fn property(owner: Type, field: &FieldDef, description: Option<Value>, dialect: Dialect) -> Value {
    let mut schema = shape(owner, &field.kind, dialect);
    if !field.values.is_empty() {
        let mut editor = JSONSchemaProps::edit(&mut schema);
        match field.kind {
            FieldKind::List(_) => JSONSchemaProps::edit(editor.items()).enum_().set_json(field.values),
            _ => editor.enum_().set_json(field.values),
        }
    }
    if let Some(text) = description {
        schema = custom::described(schema, text, dialect);
    }
    if !field.default.is_empty()
        && let Ok(default) = serde_json::from_str::<Value>(field.default)
    {
        JSONSchemaProps::edit(&mut schema).default().set_json(default);
    }
    let is_list = matches!(field.kind, FieldKind::List(_));
    let mut editor = JSONSchemaProps::edit(&mut schema);
    match field.topology {
        Topology::Natural => {}
        Topology::Atomic if is_list => editor.x_kubernetes_list_type().set("atomic"),
        Topology::Atomic => editor.x_kubernetes_map_type().set("atomic"),
        Topology::Granular => editor.x_kubernetes_map_type().set("granular"),
        Topology::Set => editor.x_kubernetes_list_type().set("set"),
        Topology::Keyed(keys) => {
            editor.x_kubernetes_list_type().set("map");
            editor.x_kubernetes_list_map_keys().set_json(keys);
        }
    }
    let PatchStrategy { merge, retain_keys, replace, merge_key } = field.patch;
    let words = [(replace, "replace"), (merge, "merge"), (retain_keys, "retainKeys")];
    let strategy: Vec<&str> = words.into_iter().filter(|(on, _)| *on).map(|(_, word)| word).collect();
    if !strategy.is_empty() {
        schema["x-kubernetes-patch-strategy"] = strategy.join(",").into();
    }
    if !merge_key.is_empty() {
        schema["x-kubernetes-patch-merge-key"] = merge_key.into();
    }
    schema
}

fn shape(owner: Type, kind: &FieldKind, dialect: Dialect) -> Value {
    match kind {
        FieldKind::String => string(""),
        FieldKind::Bool => json!({ "type": "boolean" }),
        FieldKind::Int32 => json!({ "type": "integer", "format": "int32" }),
        FieldKind::Int64 => json!({ "type": "integer", "format": "int64" }),
        FieldKind::Float => json!({ "type": "number", "format": "double" }),
        FieldKind::Bytes => string("byte"),
        FieldKind::Struct(ty) => dialect.reference(&name_of(ty)),
        FieldKind::List(inner) => json!({ "type": "array", "items": shape(owner, inner, dialect) }),
        FieldKind::Map(inner) => json!({ "type": "object", "additionalProperties": shape(owner, inner, dialect) }),
        kind => leaf_name(owner, kind).map_or_else(|| json!({}), |name| dialect.reference(name)),
    }
}

/// Which objects a definition is the shape of. Options and events of watches belong to every group version.
pub(super) fn kinds_of_shapes(served: &[&Kind]) -> KindsOfShapes {
    let mut kinds: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    let mut add = |group: &str, version: &str, kind: &str, ty: Option<Type>| {
        if let Some(ty) = ty.or_else(|| schema::object_type(group, version, kind)) {
            let value = json!({ "group": group, "kind": kind, "version": version });
            let known = kinds.entry(name_of(ty)).or_default();
            if !known.contains(&value) {
                known.push(value);
            }
        }
    };
    for kind in served {
        add(kind.group, kind.version, kind.kind, Some(kind.ty));
        if kind.list_type().is_some() {
            add(kind.group, kind.version, &kind.list_kind(), kind.list_type());
        }
        for shared in ["DeleteOptions", "WatchEvent"] {
            add(kind.group, kind.version, shared, None);
        }
        for subresource in kind.subresources.iter().filter(|subresource| !subresource.version.is_empty()) {
            add(subresource.group, subresource.version, subresource.kind, None);
        }
    }
    add("", "v1", "Status", None);
    kinds.into_iter().map(|(name, kinds)| (name, Value::from(kinds))).collect_map()
}

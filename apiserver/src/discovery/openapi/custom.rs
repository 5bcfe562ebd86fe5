//! OpenAPI definitions of custom resources: the CRD's schema plus the common object fields.

use api::kind::Kind;
use apimachinery::view::{View as _, apiextensions::v1::JSONSchemaProps};
use serde_json::{Map, Value, json};

use super::Dialect;
use super::descriptions::Description;
use crate::discovery::catalog::Custom;

const OBJECT_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";
const LIST_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ListMeta";

/// The name of a kind's definition: `com.example.stable.v1.CronTab`.
pub(super) fn name(kind: &Kind) -> String {
    let reversed: Vec<&str> = kind.group.rsplit('.').collect();
    format!("{}.{}.{}", reversed.join("."), kind.version, kind.kind)
}

/// The name of the definition of a list.
pub(super) fn list_name(kind: &Kind) -> String {
    let own = name(kind);
    let prefix = own.strip_suffix(kind.kind).unwrap_or_default();
    format!("{prefix}{}", kind.list_kind())
}

/// The definitions of a kind and of its list, with their names.
pub(super) fn definitions(custom: &Custom, dialect: Dialect) -> [(String, Value); 2] {
    let kind = custom.kind;
    [(name(kind), definition(custom, dialect)), (list_name(kind), list(kind, dialect))]
}

/// The definition of an object.
fn definition(custom: &Custom, dialect: Dialect) -> Value {
    let mut schema = apimachinery::codec::json::to_value(custom.schema.as_bytes()).unwrap_or_default();
    // A client of version 2 refuses every field that a list of properties lacks.
    if !schema.is_object() || dialect == Dialect::V2 && preserves_unknown(&schema) {
        schema = json!({ "type": "object" });
    } else {
        publish(&mut schema, dialect);
        add_object_fields(&mut schema, dialect);
    }
    schema["x-kubernetes-group-version-kind"] = kinds(custom.kind, custom.kind.kind);
    if let (Some(words), paths @ [_, ..]) = (schema.as_object_mut(), custom.kind.field_paths) {
        let fields = paths.iter().map(|path| json!({ "fieldPath": path }));
        words.insert("x-kubernetes-selectable-fields".to_owned(), fields.collect());
    }
    schema
}

/// The definition of a list.
fn list(kind: &Kind, dialect: Dialect) -> Value {
    let list_kind = kind.list_kind();
    json!({
        "description": format!("{list_kind} is a list of objects of the kind {}.", kind.kind),
        "type": "object",
        "required": ["items"],
        "properties": {
            "apiVersion": type_field("apiVersion"),
            "items": {
                "type": "array",
                "description": list_field("items", kind.kind),
                "items": dialect.reference(&name(kind)),
            },
            "kind": type_field("kind"),
            "metadata": described(dialect.reference(LIST_META), list_field("metadata", kind.kind), dialect),
        },
        "x-kubernetes-group-version-kind": kinds(kind, &list_kind),
    })
}

fn kinds(kind: &Kind, name: &str) -> Value {
    json!([{ "group": kind.group, "kind": name, "version": kind.version }])
}

/// Adds a description to a schema.
pub(super) fn described(mut schema: Value, description: Value, dialect: Dialect) -> Value {
    // A reference stands alone in version 3.
    if dialect == Dialect::V3 && JSONSchemaProps::of(&schema).ref_().is_some() {
        schema = json!({ "allOf": [schema] });
    }
    JSONSchemaProps::edit(&mut schema).description().set_json(description);
    schema
}

/// The schema of `apiVersion` or `kind`.
pub(super) fn type_field(field: &str) -> Value {
    json!({ "type": "string", "description": of_pod(field) })
}

/// The description of a list's `items` or `metadata`.
pub(super) fn list_field(field: &str, kind: &str) -> Value {
    match field {
        "items" => format!("The objects of the kind {kind}.").into(),
        _ => "The list's resource version, and the continue token if it is incomplete.".into(),
    }
}

fn of_pod(field: &str) -> Value {
    let pod = Description::of("io.k8s.api.core.v1.Pod");
    pod.and_then(|pod| pod.field(field).cloned()).unwrap_or_default()
}

fn preserves_unknown(schema: &Value) -> bool {
    JSONSchemaProps::of(schema).x_kubernetes_preserve_unknown_fields() == Some(true)
}

fn add_object_fields(schema: &mut Value, dialect: Dialect) {
    let Some(fields) = schema.as_object_mut() else { return };
    let properties = fields.entry("properties").or_insert_with(|| Map::new().into());
    properties["apiVersion"] = type_field("apiVersion");
    properties["kind"] = type_field("kind");
    properties["metadata"] = described(dialect.reference(OBJECT_META), of_pod("metadata"), dialect);
}

/// Adapts a schema and all below it to the dialect, and gives embedded objects the common fields.
fn publish(schema: &mut Value, dialect: Dialect) {
    if dialect == Dialect::V2 {
        simplify(schema);
    }
    for (_, inner) in schema.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten() {
        publish(inner, dialect);
    }
    for word in ["items", "additionalProperties"] {
        if let Some(inner) = schema.get_mut(word) {
            publish(inner, dialect);
        }
    }
    if JSONSchemaProps::of(&*schema).x_kubernetes_embedded_resource()
        && !(dialect == Dialect::V2 && preserves_unknown(schema))
    {
        add_object_fields(schema, dialect);
        let mut schema = JSONSchemaProps::edit(schema);
        for name in ["kind", "apiVersion"] {
            if !schema.view().required().contains(name) {
                schema.required().push(name);
            }
        }
    }
}

/// Version 2 knows neither alternatives, null nor unknown fields, and its clients refuse whatever the schema does not allow.
fn simplify(schema: &mut Value) {
    let given = JSONSchemaProps::of(&*schema);
    let is_open = given.nullable() || preserves_unknown(schema);
    let is_untyped = given.nullable() || is_open && matches!(given.type_(), "object" | "array");
    let may_be_null = |name: &str| given.properties().get(name).is_some_and(JSONSchemaProps::nullable);
    let mut required = given.required().to_strings();
    required.retain(|name| is_open || !may_be_null(name));
    let requires_nothing = required.is_empty() || JSONSchemaProps::of(given.additional_properties()).nullable();
    let Some(fields) = schema.as_object_mut() else { return };
    fields.insert("required".to_owned(), required.into());
    fields.retain(|word, value| match word.as_str() {
        "allOf" | "anyOf" | "oneOf" | "not" | "nullable" | "default" => false,
        "properties" | "items" => !is_open,
        "type" => !is_untyped,
        "required" => !requires_nothing,
        "additionalProperties" => !value.is_boolean(),
        _ => true,
    });
}

//! Reads a schema's rules, and derives the CEL type of each value that they see, with the size bounds of the cost estimate.

use std::collections::BTreeSet;

use cel::{ListKind, Schema, Shape};
use serde_json::{Value, json};

use super::{Level, Rule, entries, properties, text};

/// The largest request, which bounds every value whose schema sets no limit.
pub(super) const REQUEST_BYTES: u64 = 3 * 1024 * 1024;
/// The longest name of an object type. Names are paths, so long keys would be repeated in every name below them.
const NAME_BYTES_MAX: usize = 256;

/// A type, and the length of its shortest JSON.
#[derive(Clone)]
struct Declared {
    schema: Schema,
    min_bytes: u64,
}

/// What was read from one schema.
#[derive(Default)]
struct Read {
    level: Option<Level>,
    declared: Option<Declared>,
}

/// Numbers the types whose names cannot be paths.
#[derive(Default)]
struct Reader {
    names: usize,
}

pub(super) fn read(schema: &Value) -> Option<Level> {
    Reader::default().read(schema, None, true).level
}

/// A `maxItems`, `maxProperties` or `maxLength`.
pub(super) fn limit(schema: &Value, keyword: &str) -> Option<u64> {
    schema[keyword].as_i64().map(|limit| limit.max(0).cast_unsigned())
}

fn strings<'v>(schema: &'v Value, keyword: &str) -> impl Iterator<Item = &'v str> + use<'v> {
    schema[keyword].as_array().into_iter().flatten().filter_map(Value::as_str)
}

impl Reader {
    fn new_name(&mut self) -> String {
        self.names += 1;
        format!("selfType{}", self.names)
    }

    /// Reads the schema at `step` below the type `parent`.
    fn child(&mut self, schema: &Value, parent: Option<&str>, step: Option<&str>) -> Read {
        if !schema.is_object() {
            return Read::default();
        }
        let name = parent.map(|parent| match step.filter(|step| parent.len() + step.len() < NAME_BYTES_MAX) {
            Some(step) => format!("{parent}.{step}"),
            None => self.new_name(),
        });
        self.read(schema, name.as_deref(), false)
    }

    /// `name` is that of the schema's type, if a rule above sees it. Other schemas get a type only if they have rules.
    fn read(&mut self, schema: &Value, name: Option<&str>, is_root: bool) -> Read {
        let own_name = (name.is_none() && !entries(schema).is_empty()).then(|| self.new_name());
        let name = name.or(own_name.as_deref());
        let items = self.child(&schema["items"], name, Some("@idx"));
        let additional = self.child(&schema["additionalProperties"], name, Some("@elem"));
        let (mut level, mut fields) = (Level::default(), Vec::new());
        for (property, inner) in properties(schema) {
            let read = self.child(inner, name, cel::escape(property).as_deref());
            level.properties.extend(read.level.map(|inner| (property.into(), inner)));
            fields.extend(read.declared.map(|declared| (property, declared)));
        }
        let declared = name.and_then(|name| match text(schema, "type") {
            _ if schema["x-kubernetes-int-or-string"] == true => Some(scalar(Shape::IntOrString, length(schema), 1)),
            "array" => items.declared.map(|items| list(schema, items)),
            "object" if schema["additionalProperties"].is_object() => {
                additional.declared.map(|values| map(schema, values))
            }
            "object" => {
                if is_root || schema["x-kubernetes-embedded-resource"] == true {
                    self.add_envelope(schema, name, is_root, &mut fields);
                }
                Some(object(schema, name, fields))
            }
            "string" => Some(string(schema)),
            "boolean" => Some(scalar(Shape::Bool, 0, 4)),
            "integer" => Some(scalar(Shape::Int, 0, 1)),
            "number" => Some(scalar(Shape::Double, 0, 1)),
            _ => None,
        });
        level.properties.sort_by(|(a, _), (b, _)| a.cmp(b));
        (level.items, level.additional) = (items.level.map(Box::new), additional.level.map(Box::new));
        level.rules = entries(schema).iter().map(|entry| Rule::new(entry, schema)).collect();
        if level.rules.is_empty() && level.properties.is_empty() && level.items.is_none() && level.additional.is_none()
        {
            return Read { level: None, declared };
        }
        level.this = declared.as_ref().map(|declared| declared.schema.clone());
        level.min_bytes = declared.as_ref().map_or(0, |declared| declared.min_bytes);
        level.json_type = text(schema, "type").into();
        level.list_keys = list_keys(schema);
        Read { level: Some(level), declared }
    }

    /// Every resource has `apiVersion`, `kind`, `metadata.name` and `metadata.generateName`. The schema's own declarations
    /// of them count only if it has all four.
    fn add_envelope(&mut self, schema: &Value, name: &str, is_root: bool, fields: &mut Vec<(&str, Declared)>) {
        let (own, metadata) = (&schema["properties"], &schema["properties"]["metadata"]["properties"]);
        let all = [&own["apiVersion"], &own["kind"], &metadata["name"], &metadata["generateName"]];
        if all.iter().all(|property| property["type"] == "string") {
            return;
        }
        let string = json!({"type": "string"});
        // Only the name of the custom resource itself has to be a DNS subdomain.
        let object_name = json!({"type": "string", "maxLength": is_root.then_some(apimachinery::names::SUBDOMAIN_MAX)});
        let metadata = json!({"type": "object", "properties": {"name": object_name, "generateName": object_name}});
        for (property, schema) in [("apiVersion", &string), ("kind", &string), ("metadata", &metadata)] {
            fields.retain(|(own, _)| *own != property);
            fields.extend(self.child(schema, Some(name), Some(property)).declared.map(|declared| (property, declared)));
        }
    }
}

fn scalar(shape: Shape, max_size: u64, min_bytes: u64) -> Declared {
    Declared { schema: Schema::new(shape, max_size), min_bytes }
}

/// The most bytes of a string. `maxLength` counts code points.
fn length(schema: &Value) -> u64 {
    limit(schema, "maxLength").map_or(REQUEST_BYTES - 2, |length| length.saturating_mul(4))
}

fn string(schema: &Value) -> Declared {
    let longest_variant = strings(schema, "enum").map(|variant| variant.len() as u64).max();
    match text(schema, "format") {
        "byte" => scalar(Shape::Bytes, limit(schema, "maxLength").unwrap_or(REQUEST_BYTES - 2), 2),
        "duration" => scalar(Shape::Duration, 32, 3),
        "date" => scalar(Shape::Date, 12, 12),
        "date-time" => scalar(Shape::DateTime, 32, 21),
        _ => {
            let longest_variant = longest_variant.filter(|_| schema["maxLength"].is_null());
            scalar(Shape::String, longest_variant.unwrap_or_else(|| length(schema)), 2)
        }
    }
}

fn list_keys(schema: &Value) -> Vec<Box<str>> {
    let keys = strings(schema, "x-kubernetes-list-map-keys");
    keys.filter(|_| schema["x-kubernetes-list-type"] == "map").map(Into::into).collect()
}

fn list(schema: &Value, items: Declared) -> Declared {
    let kind = match text(schema, "x-kubernetes-list-type") {
        "set" => ListKind::Set,
        "map" => ListKind::Map(list_keys(schema).into()),
        _ => ListKind::Atomic,
    };
    // An element is followed by a comma.
    let most = limit(schema, "maxItems").unwrap_or((REQUEST_BYTES - 2) / (items.min_bytes + 1));
    scalar(Shape::List(items.schema.into(), kind), most, 2)
}

fn map(schema: &Value, values: Declared) -> Declared {
    // An entry also has a key of two bytes in quotes, a colon and a comma.
    let most = limit(schema, "maxProperties").unwrap_or((REQUEST_BYTES - 2) / (values.min_bytes + 6));
    scalar(Shape::Map(values.schema.into()), most, 2)
}

fn object(schema: &Value, name: &str, fields: Vec<(&str, Declared)>) -> Declared {
    let required: BTreeSet<&str> = strings(schema, "required").collect();
    let is_sent = |property: &str| required.contains(property) && schema["properties"][property]["default"].is_null();
    let sent = fields.iter().filter(|(property, _)| is_sent(property));
    let min_bytes = 2 + sent.map(|(property, field)| property.len() as u64 + field.min_bytes + 4).sum::<u64>();
    Declared { schema: Schema::object(name, fields.into_iter().map(|(name, field)| (name, field.schema))), min_bytes }
}

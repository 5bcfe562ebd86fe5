//! Validates a CRD's schema, including that it is structural.
//!
//! Structural means: the shape (types, properties, elements) stands in one place, outside of `allOf`, `anyOf`, `oneOf`
//! and `not`; those only add rules to it.

use serde_json::Value;

use crate::model::structural::Structural;
use crate::model::structural::pattern::Patterns;
use crate::model::structural::work::Work;
use crate::validation::{Errors, Path, Value as Shown};

mod combinations;
mod defaults;
mod expressions;
mod lists;
mod shape;
mod words;

/// What may stand at the root of a schema whose status is written apart: the status has only what is in its property.
const ROOT_WORDS: [&str; 22] = [
    "Description",
    "Type",
    "Format",
    "Title",
    "Maximum",
    "ExclusiveMaximum",
    "Minimum",
    "ExclusiveMinimum",
    "MaxLength",
    "MinLength",
    "Pattern",
    "MaxItems",
    "MinItems",
    "UniqueItems",
    "MultipleOf",
    "Required",
    "Items",
    "Properties",
    "ExternalDocs",
    "Example",
    "XPreserveUnknownFields",
    "XValidations",
];

/// Checks the schemas of one definition, which share one limit on the work that this takes.
#[derive(Debug, Default)]
pub struct Checker {
    patterns: Patterns,
    work: Work,
}

impl Checker {
    /// Finds everything wrong with `openAPIV3Schema`, which stands at `path`.
    pub fn check(&self, schema: &Value, has_status: bool, path: &Path<'_>, errors: &mut Errors) {
        self.work.report(path, errors, |errors| check_with(schema, has_status, path, self, errors));
    }
}

/// Finds everything wrong with `openAPIV3Schema`, which stands at `path`.
pub fn check(schema: &Value, has_status: bool, path: &Path<'_>, errors: &mut Errors) {
    Checker::default().check(schema, has_status, path, errors);
}

fn check_with(schema: &Value, has_status: bool, path: &Path<'_>, checker: &Checker, errors: &mut Errors) {
    let before = errors.len();
    if has_status {
        check_root(schema, path, errors);
    }
    if schema["nullable"] == true {
        errors.forbidden(&path.field("nullable"), "nullable cannot be true at the root");
    }
    // Words that are not known would only be told of twice.
    let readable = !any(schema, &|schema| words::is_unreadable(schema));
    if readable {
        let found = shape::check(schema, path, checker);
        if found.is_empty() {
            let parsed = Structural::parse_with(schema, &checker.patterns);
            defaults::check(&parsed, false, path, &checker.work, errors);
        }
        errors.extend(found);
    }
    words::check(schema, path, errors);
    if !readable && errors.len() == before {
        errors.invalid(path, "", "OpenAPIV3Schema 'schema' is not supported");
    }
}

fn check_root(schema: &Value, path: &Path<'_>, errors: &mut Errors) {
    let is_allowed = |word: &String| {
        // Kubernetes names the words as its program does.
        let name = word.strip_prefix("x-kubernetes-").map_or_else(|| word.clone(), |rest| format!("x{rest}"));
        ROOT_WORDS.iter().any(|allowed| allowed.eq_ignore_ascii_case(&name.replace('-', "")))
    };
    let ty = text(schema, "type");
    if !matches!(ty, "" | "object") {
        let detail =
            "only \"object\" is allowed as the type at the root of the schema if the status subresource is enabled";
        errors.invalid(&path.field("type"), ty, detail);
    } else if !schema.as_object().is_none_or(|words| words.keys().all(is_allowed)) {
        let allowed = ROOT_WORDS.join(" ");
        let detail = format!(
            "only [{allowed}] fields are allowed at the root of the schema if the status subresource is enabled"
        );
        errors.invalid(path, shown(schema), detail);
    }
}

fn any(schema: &Value, is: &dyn Fn(&Value) -> bool) -> bool {
    let mut found = false;
    visit(schema, &mut |schema| found |= is(schema));
    found
}

/// Goes through a schema and all within it.
pub fn visit(schema: &Value, look: &mut dyn FnMut(&Value)) {
    look(schema);
    within(schema).for_each(|inner| visit(inner, look));
}

/// The schemas that stand in a schema.
fn within(schema: &Value) -> impl Iterator<Item = &Value> {
    let alone = ["items", "additionalProperties", "not"].into_iter().map(|word| &schema[word]);
    let lists = ["allOf", "anyOf", "oneOf"].into_iter().filter_map(|word| schema[word].as_array()).flatten();
    let properties = schema["properties"].as_object().into_iter().flat_map(serde_json::Map::values);
    alone.filter(|inner| inner.is_object()).chain(lists).chain(properties)
}

fn text<'v>(schema: &'v Value, word: &str) -> &'v str {
    schema[word].as_str().unwrap_or_default()
}

/// Demands a type that is absent or another one.
fn demand_type(schema: &Value, detail: &str, path: &Path<'_>, errors: &mut Errors) {
    match text(schema, "type") {
        "" => errors.required(&path.field("type"), detail),
        other => errors.invalid(&path.field("type"), other, detail),
    }
}

/// A value of a schema as it is shown in an error.
fn shown(value: &Value) -> Shown {
    match value {
        Value::String(text) => Shown::from(text.as_str()),
        other => Shown::text(other),
    }
}

#[cfg(test)]
mod tests;

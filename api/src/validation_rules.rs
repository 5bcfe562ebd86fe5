//! The CEL validation rules of a CRD (`x-kubernetes-validations`).
//!
//! A [`Level`] mirrors the parts of a schema that have rules. [`check`] verifies them when the CRD is written, and
//! [`evaluate`] runs them on objects. A rule is compiled when it is first needed, so loading a CRD is cheap and cannot fail.

use std::sync::OnceLock;

use apimachinery::value::{Node, Struct};
use cel::{Environment, Program, Schema, Shape, Type};
use serde_json::Value;

mod check;
mod evaluate;
mod field_path;
mod types;

pub(crate) use check::Checker;
pub use evaluate::RuleHost;
pub(crate) use evaluate::{Inline, validate};

/// The index of `oldSelf` among a rule's variables.
const OLD_SELF: usize = 1;

/// One schema that has rules, in itself or below.
#[derive(Debug, Default)]
pub(crate) struct Level {
    rules: Vec<Rule>,
    /// The type of the values, if the schema has one and rules see them.
    this: Option<Schema>,
    /// The length of the shortest value as JSON.
    min_bytes: u64,
    /// The schema's `type`, which errors show instead of the value.
    json_type: Box<str>,
    /// Sorted by name.
    properties: Vec<(Box<str>, Self)>,
    additional: Option<Box<Self>>,
    items: Option<Box<Self>>,
    /// The keys by which an element is found in the old list. Empty unless the list's type is `map`.
    list_keys: Vec<Box<str>>,
}

/// One entry of `x-kubernetes-validations`.
#[derive(Debug)]
struct Rule {
    /// Empty if it is blank.
    source: Box<str>,
    message: Box<str>,
    message_source: Box<str>,
    reason: Box<str>,
    /// `fieldPath` as it appears in errors; empty if it is absent or invalid.
    field_path: Box<str>,
    optional_old_self: bool,
    compiled: OnceLock<Result<Compiled, String>>,
}

#[derive(Debug)]
struct Compiled {
    program: Program,
    message: Option<Result<Program, String>>,
}

impl Level {
    /// The rules of `openAPIV3Schema`; `None` if it has none.
    pub(crate) fn of(schema: &Value) -> Option<Self> {
        types::read(schema)
    }

    fn property(&self, name: &str) -> Option<&Self> {
        Some(&self.properties[self.properties.binary_search_by(|(own, _)| (**own).cmp(name)).ok()?].1)
    }
}

fn text<'v>(schema: &'v Value, keyword: &str) -> &'v str {
    schema[keyword].as_str().unwrap_or_default()
}

fn entries(schema: &Value) -> &[Value] {
    schema["x-kubernetes-validations"].as_array().map_or(&[], Vec::as_slice)
}

fn properties(schema: &Value) -> impl Iterator<Item = (&str, &Value)> {
    schema["properties"].as_object().into_iter().flatten().map(|(name, inner)| (name.as_str(), inner))
}

impl Rule {
    fn new(entry: &Value, schema: &Value) -> Self {
        Self {
            source: Some(text(entry, "rule")).filter(|source| !source.trim().is_empty()).unwrap_or_default().into(),
            message: text(entry, "message").trim().into(),
            message_source: text(entry, "messageExpression").into(),
            reason: text(entry, "reason").into(),
            field_path: field_path::normalize(text(entry, "fieldPath"), schema).unwrap_or_default().into(),
            optional_old_self: entry["optionalOldSelf"] == true,
            compiled: OnceLock::new(),
        }
    }

    fn compiled(&self, this: Option<&Schema>) -> Result<&Compiled, &str> {
        self.compiled.get_or_init(|| self.compile(this)).as_ref().map_err(String::as_str)
    }

    fn compile(&self, this: Option<&Schema>) -> Result<Compiled, String> {
        let this = this.ok_or("unable to convert structural schema to CEL declarations")?;
        let old = match self.optional_old_self {
            true => Schema::new(Shape::Optional(this.clone().into()), this.max_size),
            false => this.clone(),
        };
        let environment = Environment::new().variable("self", this.clone()).variable("oldSelf", old);
        let program = environment.compile(&self.source).map_err(|error| format!("compilation failed: {error}"))?;
        if *program.result_type() != Type::Bool {
            return Err("cel expression must evaluate to a bool".into());
        }
        let message = (!self.message_source.is_empty()).then(|| match environment.compile(&self.message_source) {
            Ok(program) if *program.result_type() == Type::String => Ok(program),
            Ok(_) => Err("messageExpression must evaluate to a string".into()),
            Err(error) => Err(format!("messageExpression compilation failed: {error}")),
        });
        Ok(Compiled { program, message })
    }

    /// What errors call the rule.
    fn name(&self) -> &str {
        if self.message.is_empty() { self.source.trim() } else { &self.message }
    }
}

/// The members of a custom resource but its metadata.
pub(crate) fn members(body: &Struct) -> impl Iterator<Item = (&str, &Node)> {
    let named = body.iter().filter(|(field, _)| field.name != "metadata" && !field.is_rest());
    let rest = body.iter().filter(|(field, _)| field.is_rest()).filter_map(|(_, node)| node.as_map());
    named.map(|(field, node)| (field.name, node)).chain(rest.flat_map(|map| map.iter()))
}

#[cfg(test)]
mod tests;

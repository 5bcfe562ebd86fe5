//! What the kind of a custom resource has in place of hooks: a schema, validation rules and printer columns.

use apimachinery::{
    object::Object,
    schema::{FieldDef, FieldKind},
    size::{Size, clip},
    structural::{Slot, default_within, drop_nulls, prune, validate, validate_root},
    time,
    validation::{ErrorType, Errors, Path},
    value::{Node, Struct},
};
use arc_swap::ArcSwapOption;
use jiff::Timestamp;

use crate::json_path::JsonPath;
use crate::meta;
use crate::table::{Cell, Row};
use crate::validation_rules::{self, RuleHost, members};

/// A cell of a table shows so much of a value.
const CELL_BYTES: usize = 16 * 1024;

/// What a kind has that was defined at run time.
#[derive(Debug)]
pub struct Custom {
    pub(crate) slots: &'static Slots,
    pub(crate) list_kind: &'static str,
    pub(crate) singular: &'static str,
    pub(crate) cells: Box<[Source]>,
    pub(crate) has_conversion_webhook: bool,
}

/// The replaceable parts of one version.
#[derive(Debug, Default)]
pub(crate) struct Slots {
    pub(crate) schema: Slot,
    pub(crate) rules: ArcSwapOption<validation_rules::Level>,
}

// A rule is compiled once and never changed, so a panic cannot leave one half written.
impl std::panic::RefUnwindSafe for Slots {}

/// Where the value of a cell is.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) path: Option<JsonPath>,
    pub(crate) ty: &'static str,
}

impl Custom {
    /// The name of the kind of a list.
    pub fn list_kind(&self) -> &'static str {
        self.list_kind
    }

    /// Whether a webhook converts between the versions.
    pub fn has_conversion_webhook(&self) -> bool {
        self.has_conversion_webhook
    }

    /// Where the schema stands.
    pub fn slot(&self) -> &'static Slot {
        &self.slots.schema
    }

    pub(crate) fn has_default_status(&self) -> bool {
        self.slot().load().property("status").is_some_and(|status| status.default.is_some())
    }

    /// The body may be of another version. It keeps only as much of a default as its own schema allows.
    pub(crate) fn default(&self, body: &mut Struct) {
        let schema = self.slot().load();
        let mut added = Size::default();
        for name in schema.property_names() {
            let Some(property) = schema.property(name) else { continue };
            let Some((index, FieldDef { kind: FieldKind::Open(own), .. })) = body.ty().field(name) else { continue };
            if let Some(value) = &property.default
                && body.get(name).is_none_or(|present| *present == Node::Null && !property.nullable)
            {
                added.add(value);
                body.put(index, value.clone());
            }
            if !property.nullable && body.get(name) == Some(&Node::Null) {
                body.remove_field(name);
            }
            if let Some(value) = body.get_mut(name) {
                default_within(property, value, &mut added);
                drop_nulls(property, value);
                if added != Size::default() {
                    prune(own.schema().property(name), value, name, &mut |_| {});
                }
            }
        }
    }

    pub(crate) fn check(&self, new: &Object, old: Option<&Object>, errors: &mut Errors) {
        self.check_with(new, old, &validation_rules::Inline, errors);
    }

    pub(crate) fn check_with(&self, new: &Object, old: Option<&Object>, host: &dyn RuleHost, errors: &mut Errors) {
        let schema = self.slot().load();
        if let Some(metadata) = schema.property("metadata") {
            let path = Path::METADATA;
            for name in ["name", "generateName"] {
                let value = new.metadata().and_then(|metadata| metadata.get(name));
                if let (Some(schema), Some(value)) = (metadata.property(name), value) {
                    validate(schema, value, None, &path.field(name), errors);
                }
            }
        }
        for (name, text) in [("apiVersion", &*new.api_version), ("kind", &*new.kind)] {
            if let Some(schema) = schema.property(name) {
                validate(schema, &text.into(), None, &Path::Root.field(name), errors);
            }
        }
        let problems = |new: &Object, old: Option<&Object>| {
            let mut found = Errors::new();
            validate_root(&schema, &Vec::from_iter(members(&new.body)), &|name| old?.body.member(name), &mut found);
            found
        };
        // As in Kubernetes, lists may repeat keys in an object that did so before.
        let repeats = |found: &Errors| found.iter().any(|error| error.kind == ErrorType::Duplicate);
        let found = problems(new, old);
        // A full list of errors may hide others.
        let may_repeat =
            repeats(&found) && found.len() < Errors::MOST && old.is_some_and(|old| repeats(&problems(old, None)));
        errors.extend(found.into_iter().filter(|error| !may_repeat || error.kind != ErrorType::Duplicate));
        if let Some(root) = &*self.slots.rules.load() {
            validation_rules::validate(root, new, old, host, errors);
        }
    }

    pub(crate) fn row(&self, object: &Object, now: Timestamp) -> Row {
        let mut was_cut = false;
        let cells = self.cells.iter().map(|source| source.cell(object, now, &mut was_cut));
        Row { cells: std::iter::once(object.name().into()).chain(cells).collect(), conditions: vec![] }
    }
}

impl Source {
    /// A list or an object is written out whole before it is cut, so that happens once in a row.
    fn cell(&self, object: &Object, now: Timestamp, was_cut: &mut bool) -> Cell {
        let Some(value) = self.path.as_ref().and_then(|path| path.first(object)) else { return Cell::Null };
        match (self.ty, &*value) {
            (_, Node::Null) => Cell::Null,
            ("integer", Node::Int(number)) => Cell::Int(*number),
            #[allow(clippy::cast_possible_truncation, reason = "an integer column shows the integer part")]
            ("integer", Node::Float(number)) => Cell::Int(*number as i64),
            ("number", Node::Int(number)) => Cell::Int(*number),
            ("number", Node::Float(number)) => Cell::Number(*number),
            ("boolean", Node::Bool(value)) => Cell::Bool(*value),
            ("date", Node::Str(text)) => Cell::Str(time::age(Some(text), now)),
            ("string", Node::Str(text)) => Cell::Str(clip(text, CELL_BYTES).to_owned()),
            ("string", Node::List(_) | Node::Map(_) | Node::Struct(_) | Node::Raw(_)) if *was_cut => Cell::Null,
            ("string", other) => {
                let text = meta::shown(Some(other)).to_string();
                *was_cut |= text.len() > CELL_BYTES;
                Cell::Str(clip(&text, CELL_BYTES).to_owned())
            }
            _ => Cell::Null,
        }
    }
}

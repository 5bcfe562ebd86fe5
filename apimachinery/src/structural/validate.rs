//! Validates a value against a schema, with Kubernetes' messages.
//!
//! Validation ratchets: an update does not revalidate unchanged values, so a stricter schema does not block unrelated
//! changes.

use std::collections::{BTreeMap, BTreeSet};

use super::formats;
use crate::codec::json;
use crate::meta::{self, shown};
use crate::model::structural::work::Work;
use crate::model::structural::{JsonType, ListType, Rules, Structural};
use crate::names;
use crate::schema::{FieldKind, types};
use crate::validation::{ErrorType, Errors, Path, Value, quoted};
use crate::value::{Map, Node};
use crate::view::{View as _, meta::v1::ObjectMeta};

/// The [`Work`] of looking at a value, of an error, and of a key in a list.
const VALUE_STEPS: usize = 8;
const ERROR_STEPS: usize = 100;
const KEY_STEPS: usize = 30;

/// Finds everything that is wrong with a value, unless it is what it was before.
pub fn validate(schema: &Structural, value: &Node, old: Option<&Node>, path: &Path<'_>, errors: &mut Errors) {
    let work = Work::default();
    work.report(path, errors, |errors| check_value(schema, value, old, path, &work, errors));
}

pub(super) fn check_value(
    schema: &Structural,
    value: &Node,
    old: Option<&Node>,
    path: &Path<'_>,
    work: &Work,
    errors: &mut Errors,
) {
    if old == Some(value) || *value == Node::Null && schema.nullable {
        return;
    }
    let members = value.as_map().map_or(value.items().len(), Map::len);
    if errors.len() == Errors::MOST || !work.spend(VALUE_STEPS + members * 2) {
        return;
    }
    let before = errors.len();
    // A value of another type is held against all the rest nevertheless.
    if !is_of_type(schema, value) {
        let (wanted, found) = (type_names(schema), json_type(value));
        let detail = format!("{path} in body must be of type {wanted}: \"{found}\"");
        errors.push(ErrorType::TypeInvalid, path, Some(found.into()), detail);
    }
    if let Node::List(items) = value
        && check_items(schema, items, old.map_or(&[], Node::items), path, work, errors)
        && errors.len() == before
    {
        return;
    }
    if let Some(rules) = &schema.rules {
        check_rules(rules, value, path, work, errors);
    }
    if let Node::Map(map) = value {
        check_embedded(schema, map, path, errors);
        let old = old.and_then(Node::as_map);
        check_members(schema, map.iter(), &|name| old?.get(name), path, work, errors);
        if let Some(rules) = &schema.rules {
            check_required(rules, &|name| map.get(name).is_some(), path, work, errors);
        }
    }
    // Errors inside alternatives are made and dropped, so their number does not bound them.
    work.spend(
        errors.iter().skip(before).map(|error| ERROR_STEPS + (error.field.len() + error.detail.len()) / 4).sum(),
    );
}

/// Finds everything that is wrong with a whole object, given its members. What every object has (metadata and the like)
/// is not among them, but counts as there.
pub fn validate_root<'n>(
    schema: &Structural,
    members: &[(&'n str, &'n Node)],
    old: &dyn Fn(&str) -> Option<&'n Node>,
    errors: &mut Errors,
) {
    let work = Work::default();
    work.report(&Path::Root, errors, |errors| check_root(schema, members, old, &work, errors));
}

fn check_root<'n>(
    schema: &Structural,
    members: &[(&'n str, &'n Node)],
    old: &dyn Fn(&str) -> Option<&'n Node>,
    work: &Work,
    errors: &mut Errors,
) {
    if let Some(rules) = schema.rules.as_ref().filter(|rules| rules.are_more_than_required()) {
        let text = || Node::Str("".into());
        let known = [("apiVersion", text()), ("kind", text()), ("metadata", Node::Map(Map::default()))];
        let whole = members.iter().map(|(name, member)| (*name, (*member).clone())).chain(known).collect();
        check_rules(rules, &Node::Map(whole), &Path::Root, work, errors);
    }
    check_members(schema, members.iter().copied(), old, &Path::Root, work, errors);
    if let Some(rules) = &schema.rules {
        let names: BTreeSet<&str> = members.iter().map(|(name, _)| *name).collect();
        let has = |name: &str| matches!(name, "apiVersion" | "kind" | "metadata") || names.contains(name);
        check_required(rules, &has, &Path::Root, work, errors);
    }
}

fn check_members<'n>(
    schema: &Structural,
    members: impl Iterator<Item = (&'n str, &'n Node)>,
    old: &dyn Fn(&str) -> Option<&'n Node>,
    path: &Path<'_>,
    work: &Work,
    errors: &mut Errors,
) {
    for (name, member) in members {
        if let Some(inner) = schema.member(name) {
            check_value(inner, member, old(name), &path.field(name), work, errors);
        }
    }
}

fn json_type(value: &Node) -> &'static str {
    match value {
        Node::Null => "null",
        Node::Bool(_) => "boolean",
        Node::Int(_) => "integer",
        Node::Float(_) => "number",
        Node::Str(_) => "string",
        Node::List(_) => "array",
        Node::Map(_) | Node::Struct(_) | Node::Raw(_) => "object",
    }
}

fn type_names(schema: &Structural) -> &'static str {
    match schema.ty {
        JsonType::Any if schema.int_or_string => "integer,string",
        JsonType::Any | JsonType::Unknown => "any",
        JsonType::Object => "object",
        JsonType::Array => "array",
        JsonType::String => "string",
        JsonType::Integer => "integer",
        JsonType::Number => "number",
        JsonType::Boolean => "boolean",
    }
}

fn is_of_type(schema: &Structural, value: &Node) -> bool {
    match (schema.ty, value) {
        (JsonType::Any, Node::Int(_) | Node::Str(_)) => true,
        (JsonType::Any, _) => !schema.int_or_string,
        (JsonType::Integer, Node::Float(number)) => number.fract() == 0.0,
        (JsonType::Object, Node::Map(_))
        | (JsonType::Array, Node::List(_))
        | (JsonType::String, Node::Str(_))
        | (JsonType::Integer | JsonType::Number, Node::Int(_))
        | (JsonType::Number, Node::Float(_))
        | (JsonType::Boolean, Node::Bool(_)) => true,
        _ => false,
    }
}

/// The rules that stand beside the type, but for which members there must be.
fn check_rules(rules: &Rules, value: &Node, path: &Path<'_>, work: &Work, errors: &mut Errors) {
    check_combinations(rules, value, path, work, errors);
    match value {
        Node::Str(text) => check_text(rules, text, path, work, errors),
        Node::Int(number) => check_number(rules, as_float(*number), value, path, errors),
        Node::Float(number) => check_number(rules, *number, value, path, errors),
        Node::List(items) => check_count(rules.items, items.len(), "items", path, errors),
        _ => {}
    }
    if !rules.variants.is_empty()
        && work.spend(rules.variants_cost)
        && !rules.variants.iter().any(|variant| same(variant, value))
    {
        let supported: Vec<String> = rules.variants.iter().map(shown_variant).collect();
        let detail = format!("supported values: {}", supported.join(", "));
        let (Value::Str(text) | Value::Text(text)) = &shown(Some(value));
        work.spend(text.len() + detail.len() + supported.len() * KEY_STEPS);
        errors.push(ErrorType::NotSupported, path, Some(shown(Some(value))), detail);
    }
    if let Node::Map(map) = value {
        check_count(rules.properties, map.len(), "properties", path, errors);
    }
}

/// A supported value, which is shown as a text whatever it is.
fn shown_variant(variant: &Node) -> String {
    match shown(Some(variant)) {
        Value::Text(text) | Value::Str(text) => quoted(&text),
    }
}

/// Members that have to be there.
fn check_required(rules: &Rules, has: &dyn Fn(&str) -> bool, path: &Path<'_>, work: &Work, errors: &mut Errors) {
    work.spend(rules.required.len() * VALUE_STEPS);
    for name in rules.required.iter().filter(|name| !has(name)) {
        errors.required(&path.field(name), "");
    }
}

#[allow(clippy::cast_precision_loss, reason = "JSON numbers are floats; upstream compares them as such")]
fn as_float(number: i64) -> f64 {
    number as f64
}

/// Whether two values are the same JSON; 1 and 1.0 are.
fn same(a: &Node, b: &Node) -> bool {
    match (a, b) {
        (Node::Int(int), Node::Float(float)) | (Node::Float(float), Node::Int(int)) => as_float(*int) == *float,
        _ => a == b,
    }
}

/// One problem of the length or the pattern is enough.
fn check_text(rules: &Rules, text: &str, path: &Path<'_>, work: &Work, errors: &mut Errors) {
    work.spend(text.len() / if rules.format.is_empty() { 16 } else { 1 });
    let length = text.chars().count();
    let (min, max) = rules.length;
    if let Some(max) = max.filter(|max| length > *max) {
        errors.too_long(path, max);
    } else if let Some(min) = min.filter(|min| length < *min) {
        errors.invalid(path, text, format!("{path} in body should be at least {min} chars long"));
    } else if let Some(pattern) = rules.pattern.as_ref().filter(|pattern| !pattern.matches(text, work)) {
        errors.invalid(path, text, format!("{path} in body should match '{}'", pattern.text));
    }
    if !formats::is_valid(&rules.format, text) {
        let detail = format!("{path} in body must be of type {}: {}", rules.format, quoted(text));
        errors.push(ErrorType::TypeInvalid, path, Some(text.into()), detail);
    }
}

fn check_number(rules: &Rules, number: f64, value: &Node, path: &Path<'_>, errors: &mut Errors) {
    let mut bad = |detail: String| errors.invalid(path, shown(Some(value)), detail);
    if let Some(factor) = rules.multiple_of
        && factor > 0.0
    {
        let times = number / factor;
        if (times - times.round()).abs() > 1e-9 {
            bad(format!("{path} in body should be a multiple of {factor}"));
        }
    }
    match rules.minimum {
        Some((min, false)) if number < min => bad(format!("{path} in body should be greater than or equal to {min}")),
        Some((min, true)) if number <= min => bad(format!("{path} in body should be greater than {min}")),
        _ => {}
    }
    match rules.maximum {
        Some((max, false)) if number > max => bad(format!("{path} in body should be less than or equal to {max}")),
        Some((max, true)) if number >= max => bad(format!("{path} in body should be less than {max}")),
        _ => {}
    }
    let whole = number.fract() == 0.0;
    let range = match &*rules.format {
        "int32" => Some((f64::from(i32::MIN), f64::from(i32::MAX))),
        "int64" => Some((as_float(i64::MIN), as_float(i64::MAX))),
        _ => None,
    };
    if let Some((min, max)) = range
        && !(whole && (min..=max).contains(&number))
    {
        bad(format!("{path} in body must be of type {}: \"{}\"", rules.format, shown(Some(value))));
    }
}

fn check_count(
    (min, max): (Option<usize>, Option<usize>),
    count: usize,
    what: &str,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    if let Some(min) = min
        && count < min
    {
        errors.invalid(path, count, format!("{path} in body should have at least {min} {what}"));
    }
    if let Some(max) = max
        && count > max
    {
        errors.too_many(path, count, max);
    }
}

fn check_combinations(rules: &Rules, value: &Node, path: &Path<'_>, work: &Work, errors: &mut Errors) {
    let problems = |schema: &Structural| {
        let mut errors = Errors::new();
        check_value(schema, value, None, path, work, &mut errors);
        errors
    };
    // How many schemas fit, up to `enough`, and why the first one does not.
    let try_each = |schemas: &[Structural], enough: usize| {
        let (mut fitting, mut first) = (0, None);
        for found in schemas.iter().map(problems) {
            fitting += usize::from(found.is_empty());
            first.get_or_insert(found);
            if fitting == enough {
                break;
            }
        }
        first.map(|first| (fitting, first))
    };
    if let Some((0, first)) = try_each(&rules.any_of, 1) {
        errors.invalid(path, "", format!("\"{path}\" must validate at least one schema (anyOf)"));
        errors.extend(first);
    }
    if let Some((fitting, first)) = try_each(&rules.one_of, usize::MAX).filter(|(fitting, _)| *fitting != 1) {
        let found =
            if fitting == 0 { "Found none valid".to_owned() } else { format!("Found {fitting} valid alternatives") };
        errors.invalid(path, "", format!("\"{path}\" must validate one and only one schema (oneOf). {found}"));
        errors.extend(first.into_iter().filter(|_| fitting == 0));
    }
    let mut failing = 0;
    for found in rules.all_of.iter().map(problems).filter(|found| !found.is_empty()) {
        failing += 1;
        errors.extend(found);
    }
    if failing > 0 {
        let none = if failing < rules.all_of.len() { "" } else { ". None validated" };
        errors.invalid(path, "", format!("\"{path}\" must validate all the schemas (allOf){none}"));
    }
    if rules.not.as_ref().is_some_and(|schema| problems(schema).is_empty()) {
        errors.invalid(path, "", format!("\"{path}\" must not validate the schema (not)"));
    }
}

fn check_embedded(schema: &Structural, map: &Map, path: &Path<'_>, errors: &mut Errors) {
    if !schema.embedded {
        return;
    }
    for name in ["apiVersion", "kind"] {
        match map.get(name) {
            Some(Node::Str(text)) if !text.is_empty() => {
                errors.invalid_each(&path.field(name), text, type_meta_problems(name, text))
            }
            _ => errors.required(&path.field(name), "must not be empty"),
        }
    }
    if let Some(metadata) = map.get("metadata").filter(|metadata| **metadata != Node::Null) {
        check_metadata(metadata, &path.field("metadata"), errors);
    }
}

fn type_meta_problems(field: &str, text: &str) -> Vec<String> {
    let mixed = |problem| format!("may have mixed case, but should otherwise match: {problem}");
    match field {
        "kind" => names::dns1035_label(&text.to_lowercase()).into_iter().map(mixed).collect(),
        _ if text.matches('/').count() > 1 => vec![format!("unexpected GroupVersion string: {text}")],
        _ => vec![],
    }
}

/// The metadata of an embedded object is what that of any object is.
fn check_metadata(metadata: &Node, path: &Path<'_>, errors: &mut Errors) {
    let mut text = vec![];
    json::write_node(&mut text, &FieldKind::Raw, metadata);
    match json::decode_struct(&types::META_V1_OBJECT_META, &text, json::Options::LENIENT) {
        Ok((known, _)) => {
            let (name, namespace) = (ObjectMeta::of(&known).name(), ObjectMeta::of(&known).namespace());
            errors.check(&path.field("name"), name, names::path_segment);
            errors.check_unless_empty(&path.field("namespace"), namespace, names::dns1123_label);
            let map = |name: &str| known.get(name).and_then(Node::as_map);
            meta::check_labels(map("labels"), &path.field("labels"), errors);
            meta::check_annotations(map("annotations"), &path.field("annotations"), errors);
        }
        Err(error) => errors.invalid(path, shown(Some(metadata)), error.to_string()),
    }
}

/// True if the list has keys and only its order has changed, which ratcheting does not count as a change.
fn check_items(
    schema: &Structural,
    items: &[Node],
    old: &[Node],
    path: &Path<'_>,
    work: &Work,
    errors: &mut Errors,
) -> bool {
    let key = |item: &Node| -> Option<Node> {
        match schema.list_type {
            ListType::Atomic => None,
            ListType::Set => Some(item.clone()),
            ListType::Map => {
                let map = item.as_map()?;
                let keys = schema.list_map_keys.iter();
                Some(Node::Map(keys.filter_map(|key| Some((key.clone(), map.get(key)?.clone()))).collect()))
            }
        }
    };
    let text = |key: &Node| {
        let mut text = vec![];
        json::write_node(&mut text, &FieldKind::Raw, key);
        work.spend(KEY_STEPS + text.len());
        text
    };
    let mut seen = BTreeSet::new();
    for (index, own) in items.iter().enumerate().filter_map(|(index, item)| Some((index, key(item)?))) {
        if !seen.insert(text(&own)) {
            errors.duplicate(&path.index(index), shown(Some(&own)));
        }
    }
    let Some(inner) = schema.element() else { return false };
    // Only elements with keys can be found again in the old list.
    let old = if schema.list_type == ListType::Map { old } else { &[] };
    let mut is_reordered = !old.is_empty() && old.len() == items.len();
    let old: BTreeMap<Vec<u8>, &Node> = old.iter().rev().filter_map(|item| Some((text(&key(item)?), item))).collect();
    for (index, item) in items.iter().enumerate() {
        let before = if old.is_empty() { None } else { key(item).and_then(|own| old.get(&text(&own)).copied()) };
        check_value(inner, item, before, &path.index(index), work, errors);
        is_reordered &= before == Some(item);
    }
    is_reordered
}

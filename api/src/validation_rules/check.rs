//! Checks the rules of a CRD that is being written: their field paths, their types and their estimated cost, and that the
//! schema's defaults satisfy them.

use std::cell::Cell;
use std::cmp::Reverse;

use apimachinery::{
    structural,
    validation::{ErrorType, Errors, Path, Value as Shown},
};
use serde_json::Value;

use super::types::{REQUEST_BYTES, limit};
use super::{Level, OLD_SELF, Rule, entries, evaluate, field_path, properties, text};

/// The highest estimate of one rule for all values that it applies to.
const RULE_COST_MAX: u64 = 10_000_000;
/// The highest sum of the estimates in one schema.
const SCHEMA_COST_MAX: u64 = 100_000_000;
/// How many expensive rules are named when a schema costs too much.
const RULES_NAMED: usize = 4;

/// Checks the schemas of one CRD, which share the limits on the work that this takes.
#[derive(Debug, Default)]
pub(crate) struct Checker {
    structure: structural::Checker,
    /// The cost of evaluating the rules on defaults.
    spent: Cell<u64>,
}

impl Checker {
    /// Finds everything that is wrong with `openAPIV3Schema`, which is at `path`.
    pub(crate) fn check(&self, schema: &Value, has_status: bool, path: &Path<'_>, errors: &mut Errors) {
        let before = errors.len();
        self.structure.check(schema, has_status, path, errors);
        let Some(root) = Level::of(schema) else { return };
        if errors.len() == before {
            self.check_defaults(&root, schema, path, errors);
        }
        let is_sound = errors.len() == before;
        let mut walk = Walk { errors, compiles: is_sound, compile_errors: Errors::new(), total: 0, expensive: vec![] };
        walk.level(&root, schema, Place { count: Some(1), uncorrelated: None }, path);
        walk.finish(path);
    }

    /// A default has to pass both as an unchanged value and as a new one.
    fn check_defaults(&self, level: &Level, schema: &Value, path: &Path<'_>, errors: &mut Errors) {
        if !schema["default"].is_null() {
            let (default, before) = (structural::json_node(&schema["default"]), errors.len());
            for old in [Some(&default), None] {
                if errors.len() == before && self.spent.get() <= cel::limits::REQUEST_COST {
                    evaluate::validate_default(level, &default, old, &path.field("default"), &self.spent, errors);
                }
            }
        }
        if let Some(items) = &level.items {
            self.check_defaults(items, &schema["items"], &path.field("items"), errors);
        }
        for (name, inner) in &level.properties {
            self.check_defaults(inner, &schema["properties"][&**name], &path.field("properties").key(name), errors);
        }
    }
}

/// Where a schema is, as far as its rules care.
#[derive(Clone, Copy)]
struct Place<'p> {
    /// The most values that one object has here, if the schemas above bound that.
    count: Option<u64>,
    /// The outermost list whose elements have no old value.
    uncorrelated: Option<&'p Path<'p>>,
}

struct Walk<'e> {
    errors: &'e mut Errors,
    /// Whether the schema is sound enough to compile rules against it.
    compiles: bool,
    /// They are reported after all others.
    compile_errors: Errors,
    total: u64,
    /// The paths and costs of the most expensive rules.
    expensive: Vec<(String, u64)>,
}

impl Walk<'_> {
    fn level(&mut self, level: &Level, schema: &Value, place: Place<'_>, path: &Path<'_>) {
        let before = self.errors.len();
        let elements = match text(schema, "type") {
            "array" => limit(schema, "maxItems"),
            "object" if !schema["additionalProperties"].is_null() => limit(schema, "maxProperties"),
            _ => Some(1),
        };
        let below = Place { count: place.count.zip(elements).map(|(a, b)| a.saturating_mul(b)), ..place };
        if let Some(inner) = &level.additional {
            self.level(inner, &schema["additionalProperties"], below, &path.field("additionalProperties"));
        }
        for (name, inner) in properties(schema) {
            if let Some(level) = level.property(name) {
                self.level(level, inner, below, &path.field("properties").key(name));
            }
        }
        if let Some(inner) = &level.items {
            let uncorrelated = place.uncorrelated.or(level.list_keys.is_empty().then_some(path));
            self.level(inner, &schema["items"], Place { uncorrelated, ..below }, &path.field("items"));
        }
        let path = path.field("x-kubernetes-validations");
        for (index, entry) in entries(schema).iter().enumerate() {
            check_field_path(text(entry, "fieldPath"), schema, &path.index(index).field("fieldPath"), self.errors);
        }
        if !self.compiles || self.errors.len() > before || level.rules.is_empty() {
            return;
        }
        if level.this.is_none() {
            let detail = "internal error: failed to construct type information for x-kubernetes-validations rules: unable to convert structural schema to CEL declarations";
            return self.compile_errors.push(ErrorType::Internal, &path, None, detail);
        }
        for (index, (rule, entry)) in level.rules.iter().zip(entries(schema)).enumerate() {
            if self.compile_errors.len() < Errors::MOST {
                self.rule(level, rule, entry, place, &path.index(index));
            }
        }
    }

    fn rule(&mut self, level: &Level, rule: &Rule, entry: &Value, place: Place<'_>, path: &Path<'_>) {
        // The result is not kept: a CRD may have very many rules.
        let compiled = rule.compile(level.this.as_ref());
        match &compiled {
            Err(why) => self.compile_errors.invalid(&path.field("rule"), shown(entry), why),
            Ok(compiled) => {
                let count = place.count.unwrap_or(REQUEST_BYTES / (level.min_bytes + 1));
                self.cost("rule", compiled.program.estimated_cost().saturating_mul(count), path);
                match &compiled.message {
                    Some(Ok(message)) => self.cost("messageExpression", message.estimated_cost(), path),
                    Some(Err(why)) => self.compile_errors.invalid(&path.field("messageExpression"), shown(entry), why),
                    None => {}
                }
            }
        }
        let uses_old = compiled.is_ok_and(|compiled| compiled.program.uses(OLD_SELF));
        if let Some(list) = place.uncorrelated.filter(|_| uses_old) {
            let detail = format!("oldSelf cannot be used on the uncorrelatable portion of the schema within {list}");
            self.compile_errors.invalid(&path.field("rule"), &*rule.source, detail);
        }
        if let Some(optional) = entry["optionalOldSelf"].as_bool().filter(|_| !uses_old) {
            let detail = "may not be set if oldSelf is not used in rule";
            self.compile_errors.invalid(&path.field("optionalOldSelf"), optional, detail);
        }
    }

    fn cost(&mut self, field: &str, cost: u64, rule: &Path<'_>) {
        let path = rule.field(field);
        if cost > RULE_COST_MAX {
            self.compile_errors.forbidden(&path, too_costly(&format!("estimated {field} cost"), cost, RULE_COST_MAX));
        }
        self.total = self.total.saturating_add(cost);
        if cost >= SCHEMA_COST_MAX / 100 {
            self.expensive.push((path.to_string(), cost));
            self.expensive.sort_by_key(|(_, cost)| Reverse(*cost));
            self.expensive.truncate(RULES_NAMED);
        }
    }

    fn finish(self, path: &Path<'_>) {
        self.errors.extend(self.compile_errors);
        if self.total <= SCHEMA_COST_MAX {
            return;
        }
        for (rule, _) in &self.expensive {
            let detail = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
            self.errors.forbidden(&Path::Root.field(rule), detail);
        }
        let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        self.errors.forbidden(path, too_costly(what, self.total, SCHEMA_COST_MAX));
    }
}

fn check_field_path(text: &str, schema: &Value, path: &Path<'_>, errors: &mut Errors) {
    if !text.is_empty() && text.trim().is_empty() {
        errors.invalid(path, text, "must be non-empty if specified");
    }
    if text.contains(['\n', '\r']) {
        errors.invalid(path, text, "must not contain line breaks");
    }
    if field_path::normalize(text, schema).is_none() {
        errors.invalid(path, text, "must be a valid path");
    }
}

fn too_costly(what: &str, cost: u64, limit: u64) -> String {
    let factor = match cost as f64 / limit as f64 {
        factor if factor > 100.0 => "more than 100".to_owned(),
        factor if factor < 1.5 => format!("{factor:.6}"),
        factor => format!("{factor:.1}"),
    };
    format!(
        "{what} exceeds budget by factor of {factor}x (try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared)"
    )
}

/// A rule as Kubernetes shows it: as JSON, with the field names of its Go struct.
fn shown(entry: &Value) -> Shown {
    let [rule, message, expression, path] = ["rule", "message", "messageExpression", "fieldPath"].map(|field| {
        let json = Value::from(text(entry, field)).to_string();
        json.replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026")
    });
    let (reason, optional) = (&entry["reason"], &entry["optionalOldSelf"]);
    Shown::Text(format!(
        r#"{{"Rule":{rule},"Message":{message},"MessageExpression":{expression},"Reason":{reason},"FieldPath":{path},"OptionalOldSelf":{optional}}}"#
    ))
}

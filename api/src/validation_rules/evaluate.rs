//! Evaluates rules on an object, within one budget.
//!
//! A rule that does not use `oldSelf` ratchets: if it fails on a value that the update left unchanged, that is a warning.

use std::cell::{Cell, LazyCell};
use std::collections::BTreeMap;

use apimachinery::{
    object::Object,
    validation::{ErrorType, Errors, Path, Value as Shown, quoted},
    value::Node,
};
use cel::limits::{EXPRESSION_COST, REQUEST_COST};
use cel::{Activation, Arena, ErrorKind, ListKind, Program, Schema, Shape, Value};

use super::{Compiled, Level, OLD_SELF, Rule};

/// Rules that cost more than this, about a millisecond, are run again through [`RuleHost::run_long`].
const QUICK_COST: u64 = 20_000;
/// What compiling one byte of a rule counts towards [`QUICK_COST`].
const COMPILE_COST: u64 = 10;
/// The longest result of a `messageExpression`.
const MESSAGE_BYTES_MAX: usize = 5 * 1024;
/// The most ratcheted failures that become warnings.
const WARNINGS_MAX: usize = 100;
/// How Kubernetes shows the path of the object itself.
const ROOT: Path<'_> = Path::Field(&Path::Root, "<nil>");
const OUT_OF_BUDGET: &str = "failed due to running out of cost budget, no further validation rules will be run";

/// What a server provides to the validation of a custom resource.
pub trait RuleHost {
    /// Passes a warning to the client.
    fn warn(&self, warning: String);

    /// Calls `work` once. It computes for up to a few seconds.
    fn run_long(&self, work: &mut dyn FnMut());
}

/// Runs everything in place, and drops warnings.
pub(crate) struct Inline;

impl RuleHost for Inline {
    fn warn(&self, _: String) {}

    fn run_long(&self, work: &mut dyn FnMut()) {
        work();
    }
}

/// Adds the failures of the rules to the errors that the schema has found.
pub(crate) fn validate(root: &Level, new: &Object, old: Option<&Object>, host: &dyn RuleHost, errors: &mut Errors) {
    use ErrorType::{NotSupported, Required, TooLong, TooMany, TypeInvalid};
    // The cost estimate relies on types, lengths and enums.
    if errors.iter().any(|error| matches!(error.kind, NotSupported | Required | TooLong | TooMany | TypeInvalid)) {
        let detail = "some validation rules were not checked because the object was invalid; correct the existing errors to complete validation";
        return errors.invalid(&ROOT, Shown::text("null"), detail);
    }
    // No rule keeps a deleted object from losing its finalizers.
    if old.is_some_and(|old| old.is_deleting() && has_same_content(new, old)) {
        return;
    }
    let mut run = Run { is_quick: true, ratchets: true, ..Run::default() };
    if run.object(root, new, old) == Err(Stop::Slow) {
        run = Run { ratchets: true, ..Run::default() };
        host.run_long(&mut || run.object(root, new, old).unwrap_or(()));
    }
    errors.extend(run.errors);
    run.warnings.into_iter().for_each(|warning| host.warn(warning.to_string()));
}

/// Evaluates the rules on a schema's default, and adds their cost to `spent`.
pub(super) fn validate_default(
    level: &Level,
    new: &Node,
    old: Option<&Node>,
    path: &Path<'_>,
    spent: &Cell<u64>,
    errors: &mut Errors,
) {
    let mut run = Run { cost: spent.get(), visits: spent.get(), ..Run::default() };
    run.node(level, new, old, false, path).unwrap_or(());
    spent.set(run.cost.max(run.visits));
    errors.extend(run.errors);
}

fn has_same_content(new: &Object, old: &Object) -> bool {
    super::members(&new.body).eq(super::members(&old.body))
}

/// Why no further rule runs.
#[derive(PartialEq, Eq)]
enum Stop {
    /// An error says why.
    Reported,
    /// The quick attempt has used up its cost.
    Slow,
}

/// What a rule is about.
#[derive(Clone, Copy)]
enum Subject<'a> {
    Object(&'a Object),
    Node(&'a Node),
}

impl Subject<'_> {
    /// The value for an error message, unless it is an object or a list.
    fn shown(self) -> Option<Shown> {
        match self {
            Self::Node(node @ (Node::Str(_) | Node::Int(_) | Node::Float(_) | Node::Bool(_))) => {
                Some(crate::meta::shown(Some(node)))
            }
            _ => None,
        }
    }

    /// What it takes to read a string that has a format.
    fn decoding_cost(self) -> u64 {
        if let Self::Node(Node::Str(text)) = self { text.len() as u64 / 64 } else { 0 }
    }
}

/// The values for the rules of one level.
struct Scope<'s> {
    level: &'s Level,
    new: Subject<'s>,
    old: Option<Subject<'s>>,
    /// Whether the update leaves the value as it was.
    is_unchanged: &'s dyn Fn() -> bool,
    path: &'s Path<'s>,
}

/// `self` and `oldSelf`, which are read when a rule first uses them.
struct Variables<'a> {
    arena: &'a Arena,
    schema: &'a Schema,
    subjects: [Option<Subject<'a>>; 2],
    optional_old_self: bool,
    values: [Cell<Option<Value<'a>>>; 2],
}

impl<'a> Activation<'a> for Variables<'a> {
    fn variable(&self, index: usize) -> Result<Value<'a>, cel::Error> {
        let value = self.values[index].get().map_or_else(|| self.read(index), Ok)?;
        self.values[index].set(Some(value));
        Ok(value)
    }
}

impl<'a> Variables<'a> {
    fn read(&self, index: usize) -> Result<Value<'a>, cel::Error> {
        let value = match self.subjects[index] {
            Some(Subject::Object(object)) => Some(Value::from_object(object, self.schema)),
            Some(Subject::Node(node)) => Some(Value::from_node(self.arena, node, self.schema)?),
            None => None,
        };
        if index == OLD_SELF && self.optional_old_self {
            return Ok(Value::Optional(value.map(|value| self.arena.one(value)).transpose()?));
        }
        value.ok_or_else(|| cel::Error::new("no such attribute(s): oldSelf"))
    }
}

/// The evaluation of the rules for one object.
#[derive(Default)]
struct Run {
    is_quick: bool,
    ratchets: bool,
    cost: u64,
    /// How often a rule has met a value. It has the limit of `cost`, because a rule may cost nothing.
    visits: u64,
    errors: Errors,
    warnings: Errors,
}

impl Run {
    fn object(&mut self, level: &Level, new: &Object, old: Option<&Object>) -> Result<(), Stop> {
        let is_same = LazyCell::new(|| old.is_some_and(|old| has_same_content(new, old)));
        let (subject, former) = (Subject::Object(new), old.map(Subject::Object));
        self.rules(&Scope { level, new: subject, old: former, is_unchanged: &|| *is_same, path: &Path::Root })?;
        for (name, inner) in &level.properties {
            let path = Path::Root.field(name);
            let envelope = |object: &Object| match &**name {
                "apiVersion" => Some(Node::Str(object.api_version.clone())),
                "kind" => Some(Node::Str(object.kind.clone())),
                _ => None,
            };
            if let Some(text) = envelope(new) {
                self.node(inner, &text, old.and_then(envelope).as_ref(), false, &path)?;
            } else if let Some(member) = new.body.member(name) {
                self.node(inner, member, old.and_then(|old| old.body.member(name)), false, &path)?;
            }
        }
        Ok(())
    }

    /// `in_unchanged_list` is for elements that have no old value, because their list has no keys.
    fn node(
        &mut self,
        level: &Level,
        new: &Node,
        old: Option<&Node>,
        in_unchanged_list: bool,
        path: &Path<'_>,
    ) -> Result<(), Stop> {
        let old = old.filter(|old| **old != Node::Null);
        if *new == Node::Null {
            return Ok(());
        }
        let is_same =
            LazyCell::new(|| in_unchanged_list || old.is_some_and(|old| is_same(level.this.as_ref(), new, old)));
        let (subject, former) = (Subject::Node(new), old.map(Subject::Node));
        self.rules(&Scope { level, new: subject, old: former, is_unchanged: &|| *is_same, path })?;
        if let Some(inner) = &level.items {
            let keyed = by_key(&level.list_keys, old.map_or(&[], Node::items));
            let unchanged = in_unchanged_list || level.list_keys.is_empty() && old == Some(new);
            for (index, item) in new.items().iter().enumerate() {
                let old = if keyed.is_empty() { None } else { keyed.get(&key(&level.list_keys, item)).copied() };
                self.node(inner, item, old, unchanged, &path.index(index))?;
            }
        }
        let mut member = |inner: &Level, name: &str, member: &Node, path: &Path<'_>| {
            self.node(inner, member, old.and_then(|old| old.get(name)), in_unchanged_list, path)
        };
        match (new, &level.additional) {
            (Node::Map(map), Some(inner)) => {
                map.iter().try_for_each(|(name, value)| member(inner, name, value, &path.key(name)))
            }
            (Node::Map(map), None) if !level.properties.is_empty() => map.iter().try_for_each(|(name, value)| {
                level.property(name).map_or(Ok(()), |inner| member(inner, name, value, &path.field(name)))
            }),
            (Node::Struct(metadata), _) => level.properties.iter().try_for_each(|(name, inner)| {
                metadata.get(name).map_or(Ok(()), |value| member(inner, name, value, &path.field(name)))
            }),
            _ => Ok(()),
        }
    }

    fn rules(&mut self, scope: &Scope<'_>) -> Result<(), Stop> {
        for rule in scope.level.rules.iter().filter(|rule| !rule.source.is_empty()) {
            self.visits += 1;
            if self.is_quick && rule.compiled.get().is_none() {
                self.visits += (rule.source.len() + rule.message_source.len()) as u64 * COMPILE_COST;
            }
            self.check_budget(scope, "validation")?;
            match rule.compiled(scope.level.this.as_ref()) {
                Ok(compiled) => self.rule(scope, rule, compiled)?,
                // An earlier release stored rules without compiling them. Unchanged values stay writable.
                Err(why) => {
                    let is_ratcheted = self.ratchets && (scope.is_unchanged)();
                    self.report(is_ratcheted, |errors| scope.invalid(errors, format!("rule compile error: {why}")));
                }
            }
            if self.errors.len() == Errors::MOST {
                return Err(Stop::Reported);
            }
        }
        Ok(())
    }

    fn rule(&mut self, scope: &Scope<'_>, rule: &Rule, compiled: &Compiled) -> Result<(), Stop> {
        let uses_old = compiled.program.uses(OLD_SELF);
        if uses_old && scope.old.is_none() && !rule.optional_old_self {
            return Ok(());
        }
        let arena = Arena::new();
        let error = match self.evaluate(scope, &compiled.program, &arena, rule.optional_old_self, "validation")? {
            Ok(Value::Bool(true)) => return Ok(()),
            // As in Kubernetes, a rule on the object itself does not ratchet.
            Ok(_) => {
                let may_ratchet = self.ratchets && !uses_old && matches!(scope.new, Subject::Node(_));
                return self.fail(scope, rule, compiled, may_ratchet && (scope.is_unchanged)());
            }
            Err(error) => error,
        };
        let name = rule.name();
        let detail = match error.kind() {
            ErrorKind::NoSuchOverload => {
                format!(
                    "'{error}': call arguments did not match a supported operator, function or macro signature for rule: {name}"
                )
            }
            ErrorKind::Limit => {
                format!(
                    "'{error}': no further validation rules will be run due to call cost exceeds limit for rule: {name}"
                )
            }
            _ => format!("{error} evaluating rule: {name}"),
        };
        scope.invalid(&mut self.errors, detail);
        if error.kind() == ErrorKind::Limit { Err(Stop::Reported) } else { Ok(()) }
    }

    /// Reports a rule that is false.
    fn fail(&mut self, scope: &Scope<'_>, rule: &Rule, compiled: &Compiled, is_ratcheted: bool) -> Result<(), Stop> {
        let arena = Arena::new();
        let mut message = None;
        if let Some(Ok(program)) = &compiled.message {
            match self.evaluate(scope, program, &arena, rule.optional_old_self, "messageExpression evaluation")? {
                Ok(value) => message = value.as_str().ok().map(str::trim),
                Err(error) if error.kind() == ErrorKind::Limit => {
                    let why = "no further validation rules will be run due to call cost exceeds limit";
                    let detail = format!("{why} for messageExpression: {}", quoted(&rule.message_source));
                    scope.invalid(&mut self.errors, detail);
                    return Err(Stop::Reported);
                }
                Err(_) => {}
            }
        }
        let message = message.filter(|text| (1..=MESSAGE_BYTES_MAX).contains(&text.len()) && !text.contains('\n'));
        self.report(is_ratcheted, |errors| {
            let detail = match message {
                Some(message) => message.to_owned(),
                None if rule.message.is_empty() => format!("failed rule: {}", rule.name()),
                None => rule.name().to_owned(),
            };
            let field = scope.path.field(&rule.field_path);
            let path = if rule.field_path.is_empty() { scope.shown_path() } else { &field };
            let value = scope.new.shown();
            match &*rule.reason {
                "FieldValueForbidden" => errors.forbidden(path, detail),
                "FieldValueRequired" => errors.required(path, detail),
                "FieldValueDuplicate" => errors.push(ErrorType::Duplicate, path, value, ""),
                _ => errors.push(ErrorType::Invalid, path, value, detail),
            }
        });
        Ok(())
    }

    fn report(&mut self, is_ratcheted: bool, add: impl FnOnce(&mut Errors)) {
        if !is_ratcheted {
            add(&mut self.errors);
        } else if self.warnings.len() < WARNINGS_MAX {
            add(&mut self.warnings);
        }
    }

    fn evaluate<'a>(
        &mut self,
        scope: &Scope<'a>,
        program: &'a Program,
        arena: &'a Arena,
        optional_old_self: bool,
        activity: &str,
    ) -> Result<Result<Value<'a>, cel::Error>, Stop> {
        let schema = scope.level.this.as_ref().unwrap_or(Schema::dynamic());
        let subjects = [Some(scope.new), scope.old];
        if matches!(schema.shape, Shape::Bytes | Shape::Duration | Shape::Date | Shape::DateTime) {
            self.visits += subjects.into_iter().flatten().map(Subject::decoding_cost).sum::<u64>();
        }
        let variables = Variables { arena, schema, subjects, optional_old_self, values: Default::default() };
        let outcome = program.evaluate(arena, &variables, if self.is_quick { QUICK_COST } else { EXPRESSION_COST });
        // The call that is refused for its cost has not run.
        self.cost += outcome.cost.min(EXPRESSION_COST + 1);
        if self.is_quick && outcome.result.as_ref().is_err_and(|error| error.kind() == ErrorKind::Limit) {
            return Err(Stop::Slow);
        }
        self.check_budget(scope, activity).map(|()| outcome.result)
    }

    fn check_budget(&mut self, scope: &Scope<'_>, activity: &str) -> Result<(), Stop> {
        let spent = self.cost.max(self.visits);
        if self.is_quick && spent > QUICK_COST {
            return Err(Stop::Slow);
        }
        if spent > REQUEST_COST {
            scope.invalid(&mut self.errors, format!("{activity} {OUT_OF_BUDGET}"));
            return Err(Stop::Reported);
        }
        Ok(())
    }
}

impl Scope<'_> {
    fn shown_path(&self) -> &Path<'_> {
        if matches!(self.path, Path::Root) { &ROOT } else { self.path }
    }

    fn invalid(&self, errors: &mut Errors, detail: String) {
        errors.invalid(self.shown_path(), &*self.level.json_type, detail);
    }
}

/// The keys of an element of a list of the type `map`.
fn key(keys: &[Box<str>], item: &Node) -> Vec<u8> {
    let mut text = Vec::new();
    for value in keys.iter().map(|key| item.get(key).unwrap_or(&Node::Null)) {
        apimachinery::codec::json::write_node(&mut text, &apimachinery::schema::FieldKind::Raw, value);
        text.push(b',');
    }
    text
}

/// The first element with each key; nothing for a list without keys.
fn by_key<'n>(keys: &[Box<str>], items: &'n [Node]) -> BTreeMap<Vec<u8>, &'n Node> {
    items.iter().rev().take_while(|_| !keys.is_empty()).map(|item| (key(keys, item), item)).collect()
}

/// Whether two values are equal, apart from the order of lists of the type `map`.
fn is_same(schema: Option<&Schema>, new: &Node, old: &Node) -> bool {
    match (schema.map(|schema| &schema.shape), new, old) {
        (Some(Shape::List(element, ListKind::Map(keys))), Node::List(new), Node::List(old)) => {
            let keyed = by_key(keys, old);
            let is_kept = |item| keyed.get(&key(keys, item)).is_some_and(|old| is_same(Some(element), item, old));
            new.len() == old.len() && new.iter().all(is_kept)
        }
        (Some(shape), Node::Map(new), Node::Map(old)) => {
            let member = |name: &str| match shape {
                Shape::Map(values) => Some(&**values),
                Shape::Object(object) => object.property(name).map(|field| &field.schema),
                _ => None,
            };
            let mut pairs = new.iter().zip(old.iter());
            new.len() == old.len()
                && pairs.all(|((name, new), (was, old))| name == was && is_same(member(name), new, old))
        }
        _ => new == old,
    }
}

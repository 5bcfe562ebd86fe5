//! The limits on rules. The comparison with kube-apiserver covers their verdicts and messages.

use std::cell::{Cell, RefCell};

use apimachinery::{
    codec::json::{self, Options},
    object::Object,
    validation::{Errors, Path},
};
use serde_json::{Value, json};

use super::{Checker, Level, RuleHost};
use crate::custom::tests::established;
use crate::custom::{Compiler, Definition};
use crate::strategy::Kind;

/// The root schema for this schema of `spec` with these rules.
fn schema(mut spec: Value, rules: &[&str]) -> Value {
    spec["x-kubernetes-validations"] = rules.iter().map(|rule| json!({ "rule": rule })).collect();
    json!({ "type": "object", "properties": { "spec": spec } })
}

fn integers(most: usize) -> Value {
    json!({ "type": "array", "maxItems": most, "items": { "type": "integer" } })
}

fn check(schema: &Value) -> Errors {
    let mut errors = Errors::new();
    Checker::default().check(schema, false, &Path::Root, &mut errors);
    errors
}

/// The kind of a stored CRD, which was not validated.
fn kind(schema: &Value) -> &'static Kind {
    let version = json!({ "name": "v1", "served": true, "storage": true, "schema": { "openAPIV3Schema": schema } });
    let names = json!({ "plural": "gadgets", "kind": "Gadget" });
    let definition = json!({ "spec": { "group": "a.b", "scope": "Cluster", "names": names, "versions": [version] } });
    Compiler::default().kinds(&Definition::new(&established(&definition.to_string())))[0]
}

fn object(kind: &Kind, spec: &Value) -> Object {
    let metadata = json!({ "name": "a", "resourceVersion": "1" });
    let text = json!({ "apiVersion": "a.b/v1", "kind": "Gadget", "metadata": metadata, "spec": spec }).to_string();
    json::decode(kind.ty, text.as_bytes(), Options::CHECKED).unwrap().object
}

#[derive(Default)]
struct Host {
    warnings: RefCell<Vec<String>>,
    long_runs: Cell<usize>,
}

impl RuleHost for Host {
    fn warn(&self, warning: String) {
        self.warnings.borrow_mut().push(warning);
    }

    fn run_long(&self, work: &mut dyn FnMut()) {
        self.long_runs.set(self.long_runs.get() + 1);
        work();
    }
}

#[test]
fn a_rule_that_is_too_long_deep_or_costly_is_refused_when_written() {
    let deep = format!("{}true{}", "(".repeat(10_000), ")".repeat(10_000));
    let long = format!("'{}' != ''", "a".repeat(200_000));
    let pattern = format!("''.matches('{}')", "a".repeat(20_000));
    for (rule, part) in [
        (&*deep, "compilation failed"),
        (&*long, "compilation failed"),
        (&*pattern, "invalid matches argument"),
        ("self.all(a, self.all(b, self.all(c, a + b > c)))", "estimated rule cost exceeds budget"),
        ("lists.range(self[0]).size() > 0", "estimated rule cost exceeds budget"),
    ] {
        let errors = check(&schema(integers(1000), &[rule])).to_string();
        assert!(errors.contains(part), "{part}: {}", apimachinery::size::clip(&errors, 300));
    }
    let many = check(&schema(integers(1000), &["self.all(a, self.all(b, a <= b))"; 30])).to_string();
    assert!(many.contains("cost total for entire OpenAPIv3 schema") && !many.contains("estimated rule cost exceeds"));
    assert_eq!(check(&schema(integers(1), &["other"; 3000])).len(), Errors::MOST);
}

#[test]
fn a_stored_rule_is_stopped_at_its_limits() {
    let text = json!("a".repeat(100_000));
    for rule in [
        "lists.range(1000000000).size() > 0",
        "self.replace('a', self).size() > 0",
        "self.split('').join(self).size() > 0",
        "self.split('').distinct().size() > 0",
        "self.matches('(a{100}){100}b')",
        "[self].map(a, [a, a, a, a]).map(a, [a, a, a, a]).map(a, [a, a, a, a]).map(a, [a, a, a, a]).map(a, '%s'.format([[a, a, a, a]])).size() > 0",
    ] {
        let kind = kind(&schema(json!({ "type": "string" }), &[rule, "false"]));
        let errors = kind.validate(&object(kind, &text));
        assert!(errors.len() == 1 && errors.to_string().contains("call cost exceeds limit"), "{rule}: {errors}");
    }
}

#[test]
fn rules_that_cost_nothing_count_towards_the_budget() {
    let level = Level::of(&schema(json!({ "type": "integer" }), &["true"; 11])).unwrap();
    let (value, spent) =
        (apimachinery::structural::json_node(&json!({ "spec": 1 })), Cell::new(cel::limits::REQUEST_COST - 10));
    let mut errors = Errors::new();
    super::evaluate::validate_default(&level, &value, None, &Path::Root, &spent, &mut errors);
    assert!(errors.to_string().contains("running out of cost budget"), "{errors}");
}

#[test]
fn only_a_long_evaluation_leaves_the_request_thread() {
    let kind = kind(&schema(integers(1000), &["self.all(a, self.all(b, a <= b))", "self.size() == 1"]));
    for (length, long_runs) in [(3, 0), (100, 1)] {
        let host = Host::default();
        let errors = kind.validate_custom(&object(kind, &json!(vec![0; length])), None, &host).unwrap();
        assert_eq!((errors.len(), host.long_runs.get()), (1, long_runs), "{errors}");
    }
}

#[test]
fn ratcheted_failures_become_a_bounded_number_of_warnings() {
    let items = schema(json!({ "type": "integer" }), &["self > 0"])["properties"]["spec"].take();
    let (kind, host) = (kind(&schema(json!({ "type": "array", "items": items }), &[])), Host::default());
    let stored = object(kind, &json!(vec![0; 2000]));
    assert_eq!(kind.validate_custom(&stored, Some(&stored), &host), Some(Errors::new()));
    assert_eq!(host.warnings.borrow().len(), 100);
    assert_eq!(kind.validate(&stored).len(), Errors::MOST);
}

#[test]
fn no_rule_keeps_a_deleted_object_from_losing_its_finalizers() {
    let kind = kind(&schema(json!({ "type": "integer" }), &["self > oldSelf"]));
    let (mut stored, mut changed) = (object(kind, &json!(1)), object(kind, &json!(0)));
    assert_eq!(kind.validate_update(&stored, &stored).len(), 1);
    for object in [&mut stored, &mut changed] {
        object.set("metadata.deletionTimestamp", "2020-01-01T00:00:00Z");
    }
    assert_eq!(kind.validate_update(&stored, &stored), Errors::new());
    assert_eq!(kind.validate_update(&changed, &stored).len(), 1);
}

#[test]
fn the_estimate_knows_the_length_of_a_name_but_not_of_an_embedded_one() {
    let rule = "self.metadata.name.contains(self.metadata.generateName)";
    assert_eq!(check(&json!({ "type": "object", "x-kubernetes-validations": [{ "rule": rule }] })), Errors::new());

    let embedded = json!({ "type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true });
    assert!(check(&schema(embedded, &[rule])).to_string().contains("estimated rule cost exceeds budget"));
}

#[test]
fn a_failed_rule_shows_a_scalar_value() {
    for (spec, value, want) in [
        (json!({ "type": "string" }), json!("a"), "spec: Invalid value: \"a\": failed rule: self != self"),
        (json!({ "type": "integer" }), json!(7), "spec: Invalid value: 7: failed rule: self != self"),
        (integers(1), json!([7]), "spec: Invalid value: failed rule: self != self"),
    ] {
        let kind = kind(&schema(spec, &["self != self"]));
        assert_eq!(kind.validate(&object(kind, &value)).to_string(), want);
    }
}

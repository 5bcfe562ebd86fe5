//! What the comparison with kube-apiserver 1.34 cannot cover: functions that its CRD rules lack, and the limits.

use std::cell::RefCell;

use super::{AUTHORIZER, RESOURCE_CHECK, authorizer_value, resource_check_value};
use crate::authorizer::{Authorizer, Check, Decision};
use crate::{Activation, Arena, Environment, Error, ErrorKind, Value, limits};

/// Allows the verb `get`, and remembers every check.
struct Access<'a> {
    arena: &'a Arena,
    checks: RefCell<Vec<Check>>,
}

impl Authorizer for Access<'_> {
    fn check(&self, check: &Check) -> Decision {
        self.checks.borrow_mut().push(check.clone());
        Decision { allowed: check.verb == "get", reason: "because".into(), error: None }
    }
}

impl<'a> Activation<'a> for Access<'a> {
    fn variable(&self, index: usize) -> Result<Value<'a>, Error> {
        match index {
            0 => authorizer_value(self.arena),
            _ => resource_check_value(self.arena, Check { resource: "pods".into(), ..Check::default() }),
        }
    }

    fn authorizer(&self) -> Option<&dyn Authorizer> {
        Some(self)
    }
}

fn run(source: &str) -> (Result<bool, Error>, Vec<Check>) {
    let environment =
        Environment::new().variable("authorizer", AUTHORIZER).variable("authorizer.requestResource", RESOURCE_CHECK);
    let program = environment.compile(source).unwrap_or_else(|error| panic!("{error}"));
    let arena = Arena::new();
    let access = Access { arena: &arena, checks: RefCell::default() };
    let result = program.evaluate(&arena, &access, limits::EXPRESSION_COST).result.and_then(Value::as_bool);
    (result, access.checks.take())
}

#[test]
fn newer_functions_give_their_documented_results() {
    for source in [
        "[1, 2, 3, 4].slice(1, 3) == [2, 3] && [1].slice(1, 1) == []",
        "[[1], [], [2, 3]].flatten() == [1, 2, 3] && [[[1]], [[2]]].flatten(2) == [1, 2]",
        "lists.range(3).reverse() == [2, 1, 0] && lists.range(-1) == []",
        "[2, 1, 2, 1].distinct() == [2, 1]",
        "['b', 'a'].sort() == ['a', 'b'] && [2.0, double('NaN'), 1.0].sort()[0] == 1.0",
        "['bb', 'c', 'a'].sortBy(word, size(word)) == ['c', 'a', 'bb']",
        "[1, 2].includes(2) && 'a'.includes('a') && !'ab'.includes('a')",
        "jsonpatch.escapeKey('a/~b') == 'a~1~0b'",
        "quantity('-1').sign() == -1 && quantity('2') == quantity('1').add(1)",
    ] {
        assert_eq!(run(source).0, Ok(true), "{source}");
    }
}

#[test]
fn bad_arguments_are_errors() {
    for (source, message) in [
        ("[1].slice(0, 2) == []", "cannot slice(0, 2), list is length 1"),
        ("[1].slice(-1, 1) == []", "cannot slice(-1, 1), negative indexes not supported"),
        ("[[1]].flatten(-1) == []", "level must be non-negative"),
        ("[dyn(1), dyn('a')].sort() == []", "list elements must have the same type"),
        ("authorizer.path(' ').check('get').allowed()", "path must not be empty"),
        ("authorizer.group('').resource('').check('get').allowed()", "resource must not be empty"),
        ("authorizer.serviceAccount('a', 'B').path('/').check('get').allowed()", "Invalid service account name"),
    ] {
        assert_eq!(run(source).0, Err(Error::new(message)), "{source}");
    }
}

#[test]
fn checks_reach_the_authorizer_as_they_were_built() {
    let (result, checks) = run(
        "authorizer.serviceAccount('n', 'a').group('apps').resource('deployments').subresource('scale').namespace('m')
            .name('d').fieldSelector('f=1').labelSelector('l=1').check('get').allowed()
        && authorizer.requestResource.check('delete').reason() == 'because'",
    );
    let expected = Check {
        service_account: Some(("n".into(), "a".into())),
        verb: "get".into(),
        path: None,
        group: "apps".into(),
        resource: "deployments".into(),
        subresource: "scale".into(),
        namespace: "m".into(),
        name: "d".into(),
        field_selector: "f=1".into(),
        label_selector: "l=1".into(),
    };
    let own = Check { resource: "pods".into(), verb: "delete".into(), ..Check::default() };
    assert_eq!((result, checks), (Ok(true), vec![expected, own]));
}

#[test]
fn an_expression_affords_two_checks() {
    let (result, checks) = run("['a', 'b', 'c'].all(verb, !authorizer.path('/').check(verb).errored())");
    assert_eq!((result.unwrap_err().kind(), checks.len()), (ErrorKind::Limit, 2));
    assert_eq!(checks[0].path.as_deref(), Some("/"));
}

#[test]
fn compiling_large_patterns_counts_as_work() {
    let (result, _) = run(r"lists.range(1000).all(n, !''.matches(r'\pL{1000}' + string(n)) || true)");
    assert_eq!(result.unwrap_err().kind(), ErrorKind::Limit);
}

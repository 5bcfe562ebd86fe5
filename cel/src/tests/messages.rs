//! Errors of compilation, with the messages and positions that kube-apiserver 1.34 gives.

use super::{check, check_with, run, run_in};
use crate::{Environment, Schema, Shape};

#[test]
fn an_error_quotes_its_line() {
    let expected = "ERROR: <input>:2:9: undeclared reference to 'x' (in container '')\n |  'é' == x\n | ..．.....^";
    assert_eq!(run("true &&\n\t'é' == x"), expected);
    assert!(run(&["x"; 103].join(" || ")).ends_with("\n3 more errors were truncated"));
}

#[test]
fn syntax_errors_name_the_token() {
    check(
        r"
        1 = 2 => 1:3: Syntax error: token recognition error at: '= '
        'a\d' => 1:1: Syntax error: token recognition error at: ''a\d'
        (1 + 2 => 1:7: Syntax error: missing ')' at '<EOF>'
        1 + 2) => 1:6: Syntax error: extraneous input ')' expecting <EOF>
        true and false => 1:6: Syntax error: mismatched input 'and' expecting <EOF>
        a.in => 1:3: Syntax error: no viable alternative at input '.in'
        a.`b-c` => 1:3: unsupported syntax: '`'
        -!true => 1:2: Syntax error: no viable alternative at input '-!'
        {1: 2] => 1:6: Syntax error: mismatched input ']' expecting {'}', ','}
        while => 1:1: reserved identifier: while
        9223372036854775808 => 1:1: invalid int literal
        has(a) => 1:5: invalid argument to has() macro
        [1].all(1, true) => 1:9: argument must be a simple name
        [1].all(a, a, true) => 1:12: duplicate variable name: a
        ",
    );
}

#[test]
fn type_errors_name_the_types() {
    let fields = [("name", Shape::String.into()), ("ports", Schema::list(Shape::Int))];
    let environment = Environment::new().variable("self", Schema::object("Spec", fields));
    check_with(
        &|source| run_in(&environment, source, &[]),
        "
        self.nmae == 'a' => 1:5: undefined field 'nmae'
        has(self.nmae) => 1:4: undefined field 'nmae'
        self.name.x => 1:10: type 'string' does not support field selection
        self.name == 1 => 1:11: found no matching overload for '_==_' applied to '(string, int)'
        self.ports.startsWith('a') => 1:22: found no matching overload for 'startsWith' applied to 'list(int).(string)'
        self.name.nope() => 1:15: undeclared reference to 'nope' (in container '')
        true && self.name => 1:13: expected type 'bool' but found 'string'
        self.ports.all(p, p) => 1:19: expected type 'bool' but found 'int'
        self.ports.exists_one(p, p) => 1:22: found no matching overload for '_?_:_' applied to '(int, int, int)'
        [1, 'a'] => 1:5: expected type 'int' but found 'string'
        {'a': 1, 'b': 2.0} => 1:15: expected type 'int' but found 'double'
        duration('1 day') => 1:10: invalid duration argument
        timestamp('2024-02-30T00:00:00Z') => 1:11: invalid timestamp argument
        timestamp(253402300800) => 1:11: invalid timestamp argument
        Object{} => 1:7: undeclared reference to 'Object' (in container '')
        ",
    );
}

#[test]
fn result_types_are_inferred() {
    let environment = Environment::new().variable("any", Shape::Dyn).with_mutation();
    let type_of = |source: &str| match environment.compile(source) {
        Ok(program) => program.result_type().to_string(),
        Err(error) => error.to_string(),
    };
    check_with(
        &type_of,
        "
        [] => list(dyn)
        [] + [[1]] => list(list(int))
        any.a + 1 => int
        any.a + any.b => dyn
        {'a': 1}.?b => optional_type(int)
        any.map(x, x > 1) => list(bool)
        Object{spec: Object.spec{replicas: 1}} => Object
        [JSONPatch{op: 'add', value: 1}] => list(JSONPatch)
        JSONPatch{op: 1} => 1:13: expected type of field 'op' is 'string' but provided type is 'int'
        JSONPatch{to: 1} => 1:13: undefined field 'to'
        ",
    );
}

//! Costs, and the bounds on length, time and memory.

use std::sync::Arc;

use apimachinery::Node;

use super::{check_with, run};
use crate::{Arena, Environment, ListKind, Schema, Shape, Value};

const OVER_LIMIT: &str = "operation cancelled: actual cost limit exceeded";

fn nested(open: &str, core: &str, close: &str, levels: usize) -> String {
    [open.repeat(levels), core.to_owned(), close.repeat(levels)].concat()
}

#[test]
fn costs_are_those_of_kubernetes() {
    let names = Shape::List(Arc::new(Schema::new(Shape::String, 40)), ListKind::Atomic);
    let schema = Schema::object("Spec", [("names", Schema::new(names, 10)), ("n", Shape::Int.into())]);
    let (arena, node) = (Arena::new(), Node::Raw(r#"{"names": ["a", "twelve chars"], "n": 1}"#.into()));
    let (value, environment) =
        (Value::from_node(&arena, &node, &schema).unwrap(), Environment::new().variable("self", schema.clone()));
    let costs = |source: &str| {
        let program = environment.compile(source).unwrap();
        let cost = program.evaluate(&Arena::new(), &[value], 1_000).cost;
        format!("at most {}, here {cost}", program.estimated_cost())
    };
    check_with(
        &costs,
        "
        self.n > 0 => at most 3, here 3
        has(self.n) => at most 1, here 1
        self.n in [1, 2, 3] => at most 15, here 2
        self.names[1].contains('x') => at most 7, here 5
        self.names.all(a, a != '') => at most 43, here 11
        self.names.all(a, self.names.exists_one(b, a == b)) => at most 873, here 34
        self.n > int('0') => at most 4, here 3
        self.names.transformMap(i, a, 1).size() > 0 => at most 65, here 9
        self.names.map(a, a + a).size() > 0 => at most 235, here 37
        ",
    );
}

#[test]
fn long_expressions_are_refused_or_work() {
    assert!(run(&" ".repeat(100_001)).ends_with("size: 100001, limit 100000"));
    assert_eq!(run(&(["1<0"; 19_000].join("||") + "||true")), "true");
    assert_eq!(run(&format!("size([{}])", ["[]"; 30_000].join(","))), "30000");
    assert_eq!(run(&("!".repeat(99_000) + "true")), "true");
    assert!(run(&["x"; 5_000].join("||")).len() < 128 << 10);
}

#[test]
fn types_of_exponential_size_are_refused() {
    let source = format!("[1]{}", ".map(x, {x: x})".repeat(60));
    assert!(run(&source).contains("too complex"));
    let source = format!("[Object.{}{{}}]{} == 1", "a".repeat(5_000), ".map(x, {x: x})".repeat(8));
    let error = Environment::new().with_mutation().compile(&source).unwrap_err().to_string();
    assert!(error.contains("no matching overload") && error.len() < 20_000, "{} bytes", error.len());
}

#[test]
fn nothing_absorbs_a_limit() {
    let loops = nested("[0, 1, 2, 3, 4, 5, 6, 7, 8, 9].all(x, ", "true", ")", 9);
    assert_eq!(run(&format!("{loops} || true")), OVER_LIMIT);
}

#[test]
fn work_that_costs_little_in_kubernetes_is_bounded_too() {
    let big = "x".repeat(1 << 20);
    let environment = Environment::new().variable("big", Shape::Dyn);
    let hundred = format!("[{}]", ["1"; 100].join(","));
    let sources = [
        // Each of these would run for years, or fill the memory.
        format!("[dyn(1)]{}.all(x, x == x)", ".map(x, dyn([x, x]))".repeat(60)),
        format!("[[1]]{}.all(x, 2 in x)", ".map(x, x + x)".repeat(60)),
        format!("[big]{}.size()", ".map(x, x + x)".repeat(60)),
        nested(&format!("{hundred}.all(x, "), "size(big) > 0", ")", 3),
        nested(&format!("{hundred}.all(x, "), "[big] == [big]", ")", 3),
    ];
    for source in sources {
        let (arena, program) = (Arena::new(), environment.compile(&source).unwrap());
        let error = program.evaluate(&arena, &[Value::String(&big)], 20_000).result.unwrap_err();
        assert!(error.message().starts_with(OVER_LIMIT), "{error}");
    }
}

#[test]
fn damaged_expressions_never_panic() {
    let source = r#"{?'k\n': [1u, -2.5e1, b"\x00é"][?0]}.all(k, v, !has(a.b) ? r'''x''' in [T{f: 0x1}] : .g(k)) // é"#;
    for (start, _) in source.char_indices() {
        for (length, _) in source[start..].char_indices() {
            let (before, after) = (&source[..start], &source[start + length..]);
            assert!(run(&[before, after].concat()).starts_with("ERROR") || length > 0);
            run(&source[start..start + length]);
        }
    }
}

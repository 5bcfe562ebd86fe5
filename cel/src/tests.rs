//! Tests of the language through the public interface. The libraries have their own.

mod bounds;
mod data;
mod language;
mod messages;

use crate::{Arena, Context, Environment, Value, limits};

/// Compiles and evaluates an expression without variables. The result is its text, or the error's.
fn run(source: &str) -> String {
    run_in(&Environment::new(), source, &[])
}

fn run_in(environment: &Environment, source: &str, variables: &[Value<'_>]) -> String {
    let program = match environment.compile(source) {
        Ok(program) => program,
        Err(error) => return error.to_string(),
    };
    let arena = Arena::new();
    let variables: [Value<'_>; 2] = std::array::from_fn(|index| variables.get(index).copied().unwrap_or(Value::Null));
    let result = program.evaluate(&arena, &variables, limits::EXPRESSION_COST).result;
    let text = result.and_then(|value| value.to_text(&Context::new(&arena, &variables, u64::MAX)));
    text.map_or_else(|error| error.to_string(), str::to_owned)
}

/// Checks a table with one case a line: an expression that is true, or `expression => result`.
#[track_caller]
fn check_with(run: &dyn Fn(&str) -> String, table: &str) {
    let mut wrong = Vec::new();
    for line in table.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (source, expected) = line.split_once(" => ").unwrap_or((line, "true"));
        let found = run(source);
        let first = found.lines().next().unwrap_or_default();
        if first.trim_start_matches("ERROR: <input>:") != expected {
            wrong.push(format!("{source}\n  expected: {expected}\n  found:    {found}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[track_caller]
fn check(table: &str) {
    check_with(&run, table);
}

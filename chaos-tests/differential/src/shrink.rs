//! Reduces a case to the steps, headers and fields that its finding needs.

use serde_json::Value;

use crate::{
    case::{Body, Case, Step},
    error::Result,
};

/// Each attempt runs the case on both servers.
const ATTEMPTS_MAX: usize = 120;

/// `still_fails` runs a smaller case, and returns whether it has the same finding.
pub(crate) fn shrink(mut case: Case, mut still_fails: impl FnMut(&Case) -> Result<bool>) -> Result<Case> {
    // A reduction that has failed once is not tried again.
    let mut failed = 0;
    for _ in 0..ATTEMPTS_MAX {
        let Some(smaller) = reductions(&case).into_iter().nth(failed) else { break };
        if still_fails(&smaller)? {
            // Fewer steps give other reductions.
            failed = if smaller.steps.len() < case.steps.len() { 0 } else { failed };
            case = smaller;
        } else {
            failed += 1;
        }
    }
    Ok(case)
}

/// All cases that lack one part of this one. Large parts come first.
fn reductions(case: &Case) -> Vec<Case> {
    let with_steps = |steps| Case { subject: case.subject.clone(), steps };
    let mut smaller = Vec::new();

    // Usually the last request shows the difference alone, or after the administrator has created the subject.
    if let [earlier @ .., last] = case.steps.as_slice()
        && earlier.len() > 2
    {
        let set_up = earlier.iter().filter(|step| step.is_set_up());
        smaller.push(with_steps(vec![last.clone()]));
        smaller.push(with_steps(set_up.take(2).chain([last]).cloned().collect()));
    }
    smaller.extend(without_each(&case.steps).filter(|steps| !steps.is_empty()).map(with_steps));

    for (index, step) in case.steps.iter().enumerate().rev() {
        for reduced in step_reductions(step) {
            let mut steps = case.steps.clone();
            steps[index] = reduced;
            smaller.push(with_steps(steps));
        }
    }
    smaller
}

fn step_reductions(step: &Step) -> Vec<Step> {
    let mut smaller = Vec::new();
    smaller.extend(without_each(&step.headers).map(|headers| Step { headers, ..step.clone() }));
    smaller.extend(without_each(&step.query).map(|query| Step { query, ..step.clone() }));
    if step.encoding.is_some() {
        smaller.push(Step { encoding: None, ..step.clone() });
    }

    let bodies: Vec<Body> = match &step.body {
        None => Vec::new(),
        Some(Body::Update { from, edits }) => {
            without_each(edits).map(|edits| Body::Update { from: from.clone(), edits }).collect()
        }
        Some(Body::Object(value)) => value_reductions(value).into_iter().map(Body::Object).collect(),
        Some(Body::JsonPatch(value)) => value_reductions(value).into_iter().map(Body::JsonPatch).collect(),
        Some(Body::MergePatch(value)) => value_reductions(value).into_iter().map(Body::MergePatch).collect(),
        Some(Body::StrategicMergePatch(value)) => {
            value_reductions(value).into_iter().map(Body::StrategicMergePatch).collect()
        }
        Some(Body::Apply(value)) => value_reductions(value).into_iter().map(Body::Apply).collect(),
    };
    smaller.extend(bodies.into_iter().map(|body| step.clone().with_body(body)));
    smaller
}

/// All values that lack one field or item, outer ones first. What every object needs is kept.
fn value_reductions(value: &Value) -> Vec<Value> {
    let mut smaller = Vec::new();
    let mut places = std::collections::VecDeque::from([String::new()]);
    while let Some(place) = places.pop_front() {
        let children = match value.pointer(&place) {
            Some(Value::Object(fields)) => fields.keys().cloned().collect(),
            Some(Value::Array(items)) => (0..items.len()).map(|index| index.to_string()).collect(),
            _ => Vec::new(),
        };

        for name in children.into_iter().filter(|name| !matches!(name.as_str(), "apiVersion" | "kind" | "name")) {
            let mut reduced = value.clone();
            match reduced.pointer_mut(&place) {
                Some(Value::Object(fields)) => drop(fields.remove(&name)),
                Some(Value::Array(items)) => drop(items.remove(name.parse().unwrap_or_default())),
                _ => {}
            }
            smaller.push(reduced);
            places.push_back(place.clone() + &crate::case::pointer(&[name]));
        }
    }
    smaller
}

fn without_each<T: Clone>(items: &[T]) -> impl Iterator<Item = Vec<T>> {
    (0..items.len()).map(|index| [&items[..index], &items[index + 1..]].concat())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_what_the_finding_needs_is_left() {
        let mut culprit = Step::new("jane", "PATCH", "/x")
            .with_body(Body::MergePatch(json!({ "a": [1, 2], "b": { "bad": 1, "c": 2 } })));
        culprit.query.push("pretty=true".to_owned());
        let innocent = Step::new("jane", "GET", "/x");
        let case = Case { subject: "/x".to_owned(), steps: vec![innocent.clone(), culprit, innocent] };

        let shrunk = shrink(case, |case| Ok(json!(case).to_string().contains("bad"))).unwrap();
        let expected = Step::new("jane", "PATCH", "/x").with_body(Body::MergePatch(json!({ "b": { "bad": 1 } })));
        assert_eq!(shrunk.steps, [expected]);
    }
}

//! Reduces failing histories to the steps and fields that their differences need.
//!
//! A batch takes a minute or more, however small it is. So one batch tries the removal of each part alone, for all
//! histories at once, and a second one tries more and more of the harmless removals together.

use serde_json::{Value, json};

use super::{difference::Failure, history::History};
use crate::{case::Edit, error::Result};

/// Without one of these fields, an action would be refused or would mean nothing.
const NEEDED: [&str; 14] = [
    "app",
    "create",
    "delete",
    "kind",
    "metadata",
    "name",
    "patch",
    "pod",
    "spec",
    "steps",
    "target",
    "template",
    "with",
    "jobTemplate",
];
/// Nor can anything inside of these be removed.
const NEEDED_WHOLE: [&str; 9] =
    ["accessModes", "containers", "family", "names", "resources", "restartPolicy", "schema", "selector", "status"];

/// The path of a step, an action, a field or an item in a history's JSON.
type Part = Vec<String>;

/// `play` returns the failure of each history, if it has one.
pub(super) fn shrink(
    mut failures: Vec<&mut Failure>,
    mut play: impl FnMut(Vec<History>) -> Result<Vec<Option<Failure>>>,
) -> Result<()> {
    let originals = Vec::from_iter(failures.iter().map(|failure| json!(failure.history)));
    let alone = originals.iter().map(|history| parts(history, &[]).into_iter().map(|part| vec![part]).collect());
    let harmless = try_removals(&mut failures, &originals, alone.collect(), &mut play)?;

    let together = harmless.into_iter().map(|removals| {
        let parts = removals.concat();
        let from_start = (2..=parts.len()).map(|count| parts[..count].to_vec());
        let but_one = (0..parts.len()).map(|kept| [&parts[..kept], &parts[kept + 1..]].concat());
        from_start.chain(but_one).collect()
    });
    try_removals(&mut failures, &originals, together.collect(), &mut play).map(drop)
}

/// Replaces each failure by the smallest one that its removals lead to, and returns those that keep its signature.
fn try_removals(
    failures: &mut [&mut Failure],
    originals: &[Value],
    removals: Vec<Vec<Vec<Part>>>,
    play: &mut impl FnMut(Vec<History>) -> Result<Vec<Option<Failure>>>,
) -> Result<Vec<Vec<Vec<Part>>>> {
    let mut attempts = Vec::new();
    let mut histories = Vec::new();
    for (index, removals) in removals.into_iter().enumerate() {
        for removal in removals {
            if let Some(smaller) = without(&originals[index], &removal) {
                histories.push(smaller);
                attempts.push((index, removal));
            }
        }
    }

    let mut harmless = vec![Vec::new(); failures.len()];
    for ((index, removal), result) in attempts.into_iter().zip(play(histories)?) {
        let Some(smaller) = result.filter(|it| it.signature() == failures[index].signature()) else { continue };
        harmless[index].push(removal);
        if smaller.size() < failures[index].size() {
            *failures[index] = smaller;
        }
    }
    Ok(harmless)
}

/// The removable parts of a value, in the order in which they begin.
fn parts(value: &Value, path: &[String]) -> Vec<Part> {
    let children: Vec<(String, &Value)> = match value {
        Value::Object(fields) => fields.iter().map(|(name, field)| (name.clone(), field)).collect(),
        Value::Array(items) => items.iter().enumerate().map(|(index, item)| (index.to_string(), item)).collect(),
        _ => Vec::new(),
    };
    // The only child goes with its parent.
    let has_siblings = children.len() > 1 || path.last().is_some_and(|name| NEEDED.contains(&name.as_str()));

    let mut found = Vec::new();
    for (name, child) in children.into_iter().filter(|(name, _)| !NEEDED_WHOLE.contains(&name.as_str())) {
        let is_removable = has_siblings && !NEEDED.contains(&name.as_str());
        let part = [path, &[name]].concat();
        found.extend(is_removable.then(|| part.clone()));
        found.extend(parts(child, &part));
    }
    found
}

fn without(history: &Value, parts: &[Part]) -> Option<History> {
    let mut smaller = history.clone();
    // From the end, so that the indexes of the other parts stay valid.
    for path in parts.iter().rev() {
        Edit { path: path.clone(), value: Value::Null }.apply(&mut smaller);
    }
    serde_json::from_value(smaller).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(steps: &Value) -> Failure {
        let history = serde_json::from_value(json!({ "family": "Job", "steps": steps })).unwrap();
        Failure { history, details: vec!["it differs".to_owned()] }
    }

    #[test]
    fn only_what_the_difference_needs_is_left() {
        let create = |spec: Value| json!({ "create": { "kind": "Job", "spec": spec } });
        let innocent = json!([{ "delete": { "target": "Job/other" } }]);
        let mut found =
            failure(&json!([innocent, [create(json!({ "a": [1, 2], "bad": 1 })), "change_leader"], innocent]));

        let play = |history: History| history.to_string().contains("bad").then(|| failure(&json!(history.steps)));
        shrink(vec![&mut found], |histories| Ok(histories.into_iter().map(play).collect())).unwrap();
        assert_eq!(found.history, failure(&json!([[create(json!({ "bad": 1 }))]])).history);
    }
}

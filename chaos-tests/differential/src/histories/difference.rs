//! The differences between two settled states, and the list of those that have a reason.

use std::{collections::BTreeSet, fmt, fs, sync::LazyLock};

use regex::Regex;
use serde::{Deserialize, Deserializer, de::Error as _};
use serde_json::Value;

use super::{history::History, state::State};
use crate::compare::fields;

/// A step may cause so many times Kubernetes' writes, plus the slack.
const WRITES_FACTOR: usize = 3;
const WRITES_SLACK: usize = 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Known {
    #[serde(deserialize_with = "pattern")]
    detail: Regex,
    #[serde(deserialize_with = "pattern", default = "anything")]
    history: Regex,
    /// The step's other differences follow from this one, and later steps cannot be compared.
    #[serde(default)]
    diverges: bool,
    reason: String,
}

fn pattern<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Regex, D::Error> {
    Regex::new(&String::deserialize(deserializer)?).map_err(D::Error::custom)
}

fn anything() -> Regex {
    Regex::new("").expect("the pattern is valid")
}

/// It is read when needed, so a new entry needs no build.
static KNOWN: LazyLock<Vec<Known>> = LazyLock::new(|| {
    let file = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/data/histories/known.yaml"));
    serde_saphyr::from_str(&file.expect("known.yaml is committed")).expect("known.yaml is a list of entries")
});

/// What varies between two differences with one cause: names, numbers and values.
static PARTICULARS: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"^(\w+)/[^:]*| is .*|, \d+ against \d+$").expect("the pattern is valid"));

/// The differences after one step.
#[derive(Default)]
pub(super) struct Differences {
    /// The most telling one comes first.
    new: Vec<String>,
    /// The reasons of the others.
    known: BTreeSet<&'static str>,
    diverges: bool,
    is_restless: bool,
}

impl Differences {
    /// Whether there is one that matters, and that more time could remove.
    pub(super) fn may_pass(&self) -> bool {
        !self.is_restless && !self.diverges && !self.new.is_empty()
    }
}

/// `history` ends with the step that has led to these states.
pub(super) fn between(history: &History, ours: &State, theirs: &State) -> Differences {
    let line = history.to_string();
    let mut differences = Differences { is_restless: ours.is_restless || theirs.is_restless, ..Differences::default() };
    for detail in details(ours, theirs) {
        match KNOWN.iter().find(|known| known.detail.is_match(&detail) && known.history.is_match(&line)) {
            Some(known) => {
                differences.known.insert(&known.reason);
                differences.diverges |= known.diverges;
            }
            None => differences.new.push(detail),
        }
    }
    differences
}

/// Kontiki's value comes first in each.
fn details(ours: &State, theirs: &State) -> Vec<String> {
    if ours.is_restless || theirs.is_restless {
        return vec![format!("{} does not come to rest", if ours.is_restless { "Kontiki" } else { "Kubernetes" })];
    }

    let mut details = Vec::new();
    if ours.responses != theirs.responses {
        details.push(format!("the response is {:?} against {:?}", ours.responses, theirs.responses));
    }

    let mut in_fields = Vec::new();
    for key in BTreeSet::from_iter(ours.objects.keys().chain(theirs.objects.keys())) {
        let [ours, theirs] = [ours, theirs].map(|state| state.objects.get(key).map_or(&[][..], Vec::as_slice));
        if ours.len() != theirs.len() {
            let amount = if ours.len() < theirs.len() { "fewer" } else { "more" };
            details.push(format!("{key}: Kontiki has {amount}, {} against {}", ours.len(), theirs.len()));
            continue;
        }
        for (ours, theirs) in unmatched(ours, theirs).into_iter().zip(unmatched(theirs, ours)) {
            fields(&format!("{key}: "), ours, theirs, &mut in_fields);
        }
    }
    details.extend(in_fields);

    if ours.writes > WRITES_FACTOR * theirs.writes + WRITES_SLACK + ours.excused_writes {
        details.push(format!("the number of writes is {} against {}", ours.writes, theirs.writes));
    }
    details
}

/// The objects that are left when each of the others has taken one that does not differ from it.
fn unmatched<'a>(objects: &'a [Value], others: &[Value]) -> Vec<&'a Value> {
    let mut left = Vec::from_iter(objects);
    for other in others {
        if let Some(index) = left.iter().position(|object| *object == other) {
            left.remove(index);
        }
    }
    left
}

/// The result of one history.
#[derive(Default)]
pub(super) struct Verdict {
    /// The number of steps that were compared.
    pub(super) steps: usize,
    pub(super) known: BTreeSet<&'static str>,
    pub(super) failure: Option<Failure>,
    /// No later step can be compared.
    pub(super) is_final: bool,
}

impl Verdict {
    pub(super) fn add(&mut self, history: History, differences: Differences) {
        self.steps += 1;
        self.known.extend(differences.known);
        if !differences.diverges && !differences.new.is_empty() {
            self.failure = Some(Failure { history, details: differences.new });
        }
        self.is_final = self.failure.is_some() || differences.diverges || differences.is_restless;
    }
}

/// A history whose last step ends in differences that have no reason.
#[derive(Clone, Debug)]
pub(super) struct Failure {
    pub(super) history: History,
    pub(super) details: Vec<String>,
}

impl Failure {
    /// Failures with the same signature probably have the same cause.
    pub(super) fn signature(&self) -> String {
        format!("{:?}: {}", self.history.family, PARTICULARS.replace_all(&self.details[0], "$1"))
    }

    pub(super) fn size(&self) -> usize {
        self.history.to_string().len()
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut details = self.details.clone();
        details.dedup();
        for detail in details.iter().take(8) {
            writeln!(formatter, "        {detail}")?;
        }
        write!(formatter, "{}", self.history)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::histories::Family;

    fn pods(images: &[&str]) -> State {
        let pods = images.iter().map(|image| json!({ "image": image })).collect();
        State { objects: [("Pod/<generated>".to_owned(), pods)].into(), writes: 10, ..State::default() }
    }

    fn new_differences(ours: &State) -> Vec<String> {
        between(&History { family: Family::Job, steps: Vec::new() }, ours, &pods(&["b", "c"])).new
    }

    #[test]
    fn each_kind_of_difference_is_found() {
        let alike = || pods(&["b", "c"]);
        for (ours, detail) in [
            (pods(&["b"]), "Pod/<generated>: Kontiki has fewer, 1 against 2"),
            (pods(&["a", "b"]), r#"Pod/<generated>: .image is "a" against "c""#),
            (State { responses: vec![429], ..alike() }, "the response is [429] against []"),
            (State { writes: 51, ..alike() }, "the number of writes is 51 against 10"),
            (State { is_restless: true, ..alike() }, "Kontiki does not come to rest"),
        ] {
            assert_eq!(new_differences(&ours), [detail]);
        }
    }

    #[test]
    fn another_order_and_a_few_more_writes_are_no_difference() {
        assert_eq!(new_differences(&State { writes: 50, ..pods(&["c", "b"]) }), [""; 0]);
    }
}

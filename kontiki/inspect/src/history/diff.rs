//! Two versions of an object as a diff of their YAML.

use std::time::{Duration, Instant};

use apimachinery::view::{Unstructured, View as _};
use serde::Serialize;
use serde_json::Value;
use similar::{Algorithm, DiffTag};

/// For all diffs of one history. After it they are still correct, but may be longer than necessary.
pub(super) const TIME_MAX: Duration = Duration::from_secs(2);
const CONTEXT_LINES: usize = 2;

#[derive(Debug, Serialize)]
pub(super) struct Line {
    /// `+`, `-`, a space, or `@` for a gap, whose text is the path of the next change.
    pub(super) op: char,
    pub(super) text: String,
}

/// Without the fields that change with every write; empty for no object.
pub(super) fn yaml(mut object: Value) -> String {
    if object.is_null() {
        return String::new();
    }
    Unstructured::edit(&mut object).metadata().managed_fields().unset();
    Unstructured::edit(&mut object).metadata().resource_version().unset();
    String::from_utf8_lossy_owned(apimachinery::codec::yaml::from_json(object.to_string().into_bytes()))
}

pub(super) fn lines(old: &str, new: &str, deadline: Instant) -> Vec<Line> {
    let (old, new): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
    let operations = similar::capture_diff_slices_deadline(Algorithm::Myers, &old, &new, Some(deadline));
    let (mut lines, mut in_old, mut in_new) = (Vec::new(), Parents::default(), Parents::default());
    for group in similar::group_diff_ops(operations, CONTEXT_LINES) {
        let has_gap = group.first().is_some_and(|first| first.new_range().start > 0);
        let change = group.iter().map(similar::DiffOp::as_tag_tuple).find(|(tag, ..)| *tag != DiffTag::Equal);
        if let Some((_, removed, added)) = change.filter(|_| has_gap) {
            let text = if added.is_empty() { in_old.of(&old, removed.start) } else { in_new.of(&new, added.start) };
            lines.push(Line { op: '@', text });
        }
        for (tag, removed, added) in group.iter().map(similar::DiffOp::as_tag_tuple) {
            let mut push =
                |op, texts: &[&str]| lines.extend(texts.iter().map(|it| Line { op, text: (*it).to_owned() }));
            if tag == DiffTag::Equal {
                push(' ', &old[removed]);
            } else {
                push('-', old.get(removed).unwrap_or_default());
                push('+', new.get(added).unwrap_or_default());
            }
        }
    }
    lines
}

/// The keys that enclose a line of YAML, for lines in ascending order.
#[derive(Default)]
struct Parents<'a> {
    /// Each with its indentation.
    keys: Vec<(usize, &'a str)>,
    next: usize,
}

impl<'a> Parents<'a> {
    fn of(&mut self, lines: &[&'a str], at: usize) -> String {
        let mut indentation = 0;
        for line in lines.iter().take(at + 1).skip(self.next) {
            let content = line.trim_start_matches([' ', '-']);
            indentation = line.len() - content.len();
            self.keys.retain(|(outer, _)| *outer < indentation);
            self.keys
                .extend(content.strip_suffix([':', '|']).map(|key| (indentation, key.trim_end_matches([':', ' ']))));
        }
        self.next = at + 1;
        let outer = self.keys.iter().filter(|(outer, _)| *outer < indentation);
        outer.map(|(_, key)| *key).collect::<Vec<_>>().join(".")
    }
}

//! Known fields are read through typed views. The number of lines that name a field in a string can only fall.

use std::path::Path;

use crate::sources;

/// Lower this when you remove such a line.
const UNTYPED_LINES: usize = 136;

fn is_checked(name: &Path) -> bool {
    let name = name.with_extension("");
    // CEL knows no object, and declares its functions with a method `member`.
    let others = ["bench", "cel", "chaos-tests", "fuzz", "generated", "round_trip", "testing"];
    !name.iter().filter_map(|part| part.to_str()).any(|part| others.contains(&part) || part.ends_with("tests"))
}

/// Whether a line has `x["field"]`, or calls an accessor with a name or a path.
fn is_untyped(line: &str) -> bool {
    let is_word = |character: char| character.is_alphanumeric() || character == '_';
    let is_index = |(at, _): (usize, &str)| {
        line[..at].ends_with(|last| is_word(last) || last == ')' || last == ']')
            && line[at + 2..].trim_start_matches(is_word).starts_with("\"]")
    };
    let accessors = [".at(\"", "_at(\"", "at_mut(\"", ".member(\"", ".pointer(\"", ".pointer_mut(\""];
    line.match_indices("[\"").any(is_index) || accessors.iter().any(|accessor| line.contains(accessor))
}

#[test]
fn untyped_access_only_falls() {
    let mut found = Vec::new();
    for (name, text) in sources().into_iter().filter(|(name, _)| is_checked(name)) {
        let code = text.lines().take_while(|line| !line.ends_with("mod tests {"));
        found.extend(code.filter(|line| is_untyped(line)).map(|line| format!("{}: {}", name.display(), line.trim())));
    }
    let count = found.len();
    assert!(count >= UNTYPED_LINES, "lower UNTYPED_LINES to {count}");
    assert!(
        count == UNTYPED_LINES,
        "{}\n{count} lines are untyped instead of {UNTYPED_LINES}: use `apimachinery::view` or a serde type",
        found.join("\n")
    );
}

#[test]
fn planted_untyped_access_is_found() {
    for line in [r#"pod["spec"]"#, r#"all[0]["a"]"#, r#"pod.str_at("spec.nodeName")"#, r#"pod.member("spec")"#] {
        assert!(is_untyped(line), "{line}");
    }
    for line in [r#"for verb in ["get"]"#, r#"vec!["a"]"#, r#"format("a")"#, "pod.spec().node_name()"] {
        assert!(!is_untyped(line), "{line}");
    }
    assert!(is_checked(Path::new("api/src/table.rs")) && !is_checked(Path::new("api/src/table/tests.rs")));
}

//! Regular expressions as schemas write them: in Go's dialect. The one at hand is the same but for characters that mean
//! themselves in Go: a brace that begins no repetition, a bracket within a class, an escaped `<` or `>`. And digits, words
//! and spaces are those of ASCII.

use std::sync::OnceLock;

use regex::Regex;

/// A regular expression, compiled when first needed: most are never met by a value.
#[derive(Debug)]
pub(crate) struct Pattern {
    pub(crate) text: Box<str>,
    compiled: OnceLock<Option<Regex>>,
}

impl Pattern {
    pub(crate) fn new(text: &str) -> Self {
        Self { text: text.into(), compiled: OnceLock::new() }
    }

    /// Whether the text has a match; one that cannot be compiled is matched by everything.
    pub(crate) fn matches(&self, text: &str) -> bool {
        let compiled = self.compiled.get_or_init(|| compile(&self.text).ok());
        compiled.as_ref().is_none_or(|regex| regex.is_match(text))
    }
}

/// Compiles a regular expression of Go's.
pub(super) fn compile(pattern: &str) -> Result<Regex, regex::Error> {
    let mut translated = String::with_capacity(pattern.len() + 8);
    let (mut rest, mut in_class) = (pattern, false);
    while let Some(first) = rest.chars().next() {
        if let Some(class) = named_class(rest) {
            translated.push_str(class);
            rest = &rest[2..];
            continue;
        }
        // What is copied as it is, unless it is one character that has to be told to mean itself.
        let (taken, literal) = match first {
            '\\' if rest.starts_with("\\<") || rest.starts_with("\\>") => {
                rest = &rest[1..];
                (1, false)
            }
            '\\' => (escape(rest), false),
            '[' if in_class => {
                rest.strip_prefix("[:").and_then(|name| name.find(":]")).map_or((1, true), |end| (end + 4, false))
            }
            '[' => {
                in_class = true;
                // A bracket that comes first closes nothing.
                let inner = rest[1..].strip_prefix('^').unwrap_or(&rest[1..]);
                (rest.len() - inner.strip_prefix(']').unwrap_or(inner).len(), false)
            }
            ']' => {
                in_class = false;
                (1, false)
            }
            '&' | '~' if in_class => (1, true),
            '{' if !in_class => (1, !is_repetition(rest)),
            other => (other.len_utf8(), false),
        };
        translated.extend(literal.then_some('\\'));
        translated.push_str(&rest[..taken]);
        rest = &rest[taken..];
    }
    Regex::new(&translated)
}

/// The characters that an escaped letter stands for, where it names a class.
fn named_class(text: &str) -> Option<&'static str> {
    Some(match text.get(..2)? {
        r"\d" => "[0-9]",
        r"\D" => "[^0-9]",
        r"\s" => r"[\t\n\f\r ]",
        r"\S" => r"[^\t\n\f\r ]",
        r"\w" => "[0-9A-Za-z_]",
        r"\W" => "[^0-9A-Za-z_]",
        _ => return None,
    })
}

/// The length of an escape: two characters, and braces where a class or a number stands in them.
fn escape(text: &str) -> usize {
    let short = text.chars().take(2).map(char::len_utf8).sum();
    let braces = ["\\p{", "\\P{", "\\x{"].iter().any(|start| text.starts_with(start));
    text.find('}').filter(|_| braces).map_or(short, |end| end + 1)
}

/// Whether a text begins with `{2}`, `{2,}` or `{2,3}`.
fn is_repetition(text: &str) -> bool {
    let Some((bounds, _)) = text[1..].split_once('}') else { return false };
    let (least, most) = bounds.split_once(',').unwrap_or((bounds, ""));
    !least.is_empty() && least.bytes().chain(most.bytes()).all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_in_go() {
        for (pattern, matched, other) in [
            (r"^\${[A-Z]+}$", "${HOME}", "$HOME"),
            (r"^{{.*}}$", "{{x}}", "{x}"),
            (r"^a{,2}$", "a{,2}", "aa"),
            (r"^[^[]+$", "ab", "a[b"),
            (r"^[]a]+$", "]a", "b"),
            (r"^[^]a]+$", "b", "]"),
            (r"^[^][ ]+$", "b", "["),
            (r"^[[:alpha:]]{2,3}$", "abc", "a1"),
            (r"^[\w-.]+\d$", "a-b.1", "a-b.\u{661}"),
            (r"^[^\s&&a]\S$", "bc", "&c"),
            (r"^\\d$", r"\d", "1"),
            (r"^\p{Lu}\x{41}\<é$", "AA<é", "aa<é"),
        ] {
            let regex = compile(pattern).unwrap();
            assert!(regex.is_match(matched) && !regex.is_match(other), "{pattern}");
        }
        for bad in ["[", "(", "a**b)", "{2}", "\\"] {
            assert!(compile(bad).is_err(), "{bad}");
        }
    }
}

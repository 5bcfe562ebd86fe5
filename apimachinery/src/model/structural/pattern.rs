//! Translates Go regular expressions for the `regex` crate. In Go, a brace that starts no repetition, a bracket inside
//! a class, and an escaped `<` or `>` are literals, and the digit, word and space classes are ASCII.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use regex::{Regex, RegexBuilder};

use super::work::Work;

/// The longest pattern.
const TEXT_BYTES_MAX: usize = 16 * 1024;
/// Sizes of the compiled form. They are tried in turn, and each try costs its size in work.
const SIZES: [usize; 4] = [16 << 10, 128 << 10, 1 << 20, 10 << 20];

/// A regular expression, compiled when first needed: most are never met by a value.
#[derive(Debug)]
pub(crate) struct Pattern {
    pub(crate) text: Box<str>,
    /// How many characters it has with its repetitions written out. Matching takes at most so many steps a byte.
    positions: usize,
    compiled: OnceLock<Result<Regex, String>>,
}

/// The distinct patterns of some schemas.
#[derive(Debug, Default)]
pub(crate) struct Patterns(RefCell<BTreeMap<Box<str>, Arc<Pattern>>>);

impl Patterns {
    pub(crate) fn get(&self, text: &str) -> Arc<Pattern> {
        let new = || Arc::new(Pattern { text: text.into(), positions: positions(text), compiled: OnceLock::new() });
        self.0.borrow_mut().entry(text.into()).or_insert_with(new).clone()
    }
}

impl Pattern {
    /// Whether the text has a match; one that cannot be compiled is matched by everything.
    pub(crate) fn matches(&self, text: &str, work: &Work) -> bool {
        let Ok(regex) = self.compiled.get_or_init(|| compile_within(&self.text, &|_| true)) else { return true };
        work.search(text.len().saturating_mul(self.positions), || regex.is_match(text)).unwrap_or(true)
    }

    /// Why it cannot be compiled, if it cannot.
    pub(crate) fn problem(&self, work: &Work) -> Option<&str> {
        if self.text.len() > TEXT_BYTES_MAX {
            return Some("the limit is 16384 bytes");
        }
        let compiled = self.compiled.get_or_init(|| compile_within(&self.text, &|steps| work.spend(steps)));
        compiled.as_ref().err().map(String::as_str)
    }
}

/// Compiles a pattern for as long as `spend` grants the work.
fn compile_within(pattern: &str, spend: &dyn Fn(usize) -> bool) -> Result<Regex, String> {
    // Unicode classes are large, and folding the case of one walks through all of it.
    let classes = pattern.matches("\\p").count() + pattern.matches("\\P").count();
    let folded = if pattern.contains("(?i") { pattern.matches(['[', '\\']).count() } else { 0 };
    let parsing = pattern.len() * 100 + classes * 20_000 + folded * 100_000;
    let translated = translate(pattern);
    for size in SIZES.into_iter().take_while(|size| spend(parsing + size)) {
        match RegexBuilder::new(&translated).size_limit(size).build() {
            Err(regex::Error::CompiledTooBig(_)) => {}
            compiled => {
                return compiled
                    .map_err(|error| error.to_string().lines().last().unwrap_or_default().trim().to_owned());
            }
        }
    }
    Err("it is too large when compiled: the limit is 10 MiB".to_owned())
}

/// Counts the characters and classes of a pattern, each as often as it can be repeated by a count.
pub fn positions(pattern: &str) -> usize {
    let (mut outer, mut sum, mut last, mut chars) = (Vec::new(), 0_usize, 0_usize, pattern.chars());
    while let Some(first) = chars.next() {
        match first {
            '(' => outer.push(std::mem::take(&mut sum)),
            ')' => (last, sum) = (sum, sum.saturating_add(outer.pop().unwrap_or(0))),
            '{' => {
                let bounds = chars.as_str().split(|c: char| !c.is_ascii_digit() && c != ',').next().unwrap_or_default();
                let times = bounds.split(',').filter_map(|bound| bound.parse().ok()).max().unwrap_or(1_usize).max(1);
                sum = sum.saturating_add(last.saturating_mul(times - 1));
                last = last.saturating_mul(times);
                chars.nth(bounds.len());
            }
            '*' | '+' | '?' | '|' | '^' | '$' => {}
            _ => {
                let mut in_class = first == '[';
                if first == '\\' {
                    chars.next();
                }
                while in_class && let Some(inner) = chars.next() {
                    in_class = inner != ']';
                    if inner == '\\' {
                        chars.next();
                    }
                }
                (last, sum) = (1, sum.saturating_add(1));
            }
        }
    }
    sum
}

/// A regular expression of Go's in the dialect at hand.
pub fn translate(pattern: &str) -> String {
    let mut translated = String::with_capacity(pattern.len() + 8);
    let (mut rest, mut in_class) = (pattern, false);
    while let Some(first) = rest.chars().next() {
        if let Some(class) = named_class(rest) {
            translated.push_str(class);
            rest = &rest[2..];
            continue;
        }
        if let Some(quoted) = rest.strip_prefix(r"\Q") {
            let literal;
            (literal, rest) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            translated.push_str(&regex::escape(literal));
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
                (rest.len() - inner.trim_prefix(']').len(), false)
            }
            ']' => {
                in_class = false;
                (1, false)
            }
            '&' | '~' if in_class => (1, true),
            '-' if in_class && translated.ends_with('-') && !translated.ends_with(r"\-") => (1, true),
            '{' if !in_class => (1, !is_repetition(rest)),
            other => (other.len_utf8(), false),
        };
        translated.extend(literal.then_some('\\'));
        translated.push_str(&rest[..taken]);
        rest = &rest[taken..];
    }
    translated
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
        r"\b" => r"(?-u:\b)",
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

    fn compile(pattern: &str) -> Result<Regex, String> {
        compile_within(pattern, &|_| true)
    }

    #[test]
    fn repetitions_multiply_the_positions() {
        for (pattern, expected) in [("^a[b-z(]*$", 2), (r"(a|\(){2,10}c", 21), ("((ab){3}){5}", 30), ("a{", 1)] {
            assert_eq!(positions(pattern), expected, "{pattern}");
        }
    }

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
            (r"^\Qa.b\E+$", "a.bb", "axb"),
            (r"^[+--]$", ",", "."),
            (r"a\b", "aé", "ab"),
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

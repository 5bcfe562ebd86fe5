//! Checks a regular expression in Go's syntax without compiling it, with Go's errors.

use std::collections::BTreeSet;

use apimachinery::structural::go_regex;
use regex_syntax::ast::parse::ParserBuilder;
use regex_syntax::ast::{self, Ast, ClassSetItem, ErrorKind, RepetitionKind, RepetitionRange, Span, Visitor};

/// The longest pattern.
const PATTERN_BYTES_MAX: usize = 16 * 1024;
/// The highest count of a repetition.
const REPETITIONS_MAX: u32 = 1000;

/// The pattern in the syntax of the `regex` crate.
pub(super) fn translate(pattern: &str) -> Result<String, String> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(format!("error parsing regexp: expression too large: the limit is {PATTERN_BYTES_MAX} bytes"));
    }
    let translated = go_regex(pattern);
    let text = Text { source: &translated, classes: BTreeSet::new() };
    let parsed = ParserBuilder::new().octal(true).build().parse(&translated);
    ast::visit(&parsed.map_err(|error| text.explain(&error, pattern))?, text)?;
    Ok(translated)
}

struct Text<'t> {
    source: &'t str,
    /// The Unicode classes that were looked up already.
    classes: BTreeSet<&'t str>,
}

fn problem(what: &str, part: &str) -> String {
    format!("error parsing regexp: {what}: `{part}`")
}

impl<'t> Text<'t> {
    fn at(&self, span: &Span) -> &'t str {
        &self.source[span.start.offset..span.end.offset]
    }

    fn explain(&self, error: &ast::Error, pattern: &str) -> String {
        let (part, rest) = (self.at(error.span()), &self.source[error.span().start.offset..]);
        match error.kind() {
            ErrorKind::ClassUnclosed => problem("missing closing ]", rest),
            ErrorKind::GroupUnclosed => problem("missing closing )", pattern),
            ErrorKind::GroupUnopened => problem("unexpected )", pattern),
            ErrorKind::ClassRangeInvalid => problem("invalid character class range", part),
            ErrorKind::EscapeUnrecognized => problem("invalid escape sequence", part),
            ErrorKind::EscapeUnexpectedEof => problem("trailing backslash at end of expression", ""),
            ErrorKind::RepetitionCountInvalid => problem("invalid repeat count", part),
            ErrorKind::UnsupportedLookAround => problem("invalid or unsupported Perl syntax", part),
            ErrorKind::RepetitionMissing => {
                problem("missing argument to repetition operator", rest.get(..1).unwrap_or_default())
            }
            other => problem(&other.to_string(), part),
        }
    }

    fn check_class(&mut self, span: &Span) -> Result<(), String> {
        let class = self.at(span);
        // Go has no `\p{Age=15.0}`.
        if class.contains(['=', ':']) || self.classes.insert(class) && regex_syntax::parse(class).is_err() {
            return Err(problem("invalid character class range", class));
        }
        Ok(())
    }
}

/// Finds what the parser accepts and Go does not.
impl Visitor for Text<'_> {
    type Output = ();
    type Err = String;

    fn finish(self) -> Result<(), String> {
        Ok(())
    }

    fn visit_pre(&mut self, ast: &Ast) -> Result<(), String> {
        let repetition = match ast {
            Ast::ClassUnicode(class) => return self.check_class(&class.span),
            Ast::Repetition(repetition) => repetition,
            _ => return Ok(()),
        };
        if let Ast::Repetition(inner) = &*repetition.ast {
            let both = Span::new(inner.op.span.start, repetition.op.span.end);
            return Err(problem("invalid nested repetition operator", self.at(&both)));
        }
        match repetition.op.kind {
            RepetitionKind::Range(
                RepetitionRange::Exactly(count) | RepetitionRange::AtLeast(count) | RepetitionRange::Bounded(_, count),
            ) if count > REPETITIONS_MAX => Err(problem("invalid repeat count", self.at(&repetition.op.span))),
            _ => Ok(()),
        }
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), String> {
        if let ClassSetItem::Unicode(class) = item { self.check_class(&class.span) } else { Ok(()) }
    }
}

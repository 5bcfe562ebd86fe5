//! Field selectors: `metadata.name=web,status.phase!=Running`.

use super::SelectorError;
use crate::validation::quoted;

/// One condition on one field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldTerm {
    /// The label of the field, `spec.nodeName`.
    pub field: String,
    /// Whether the value must be equal or must differ.
    pub equal: bool,
    /// The value.
    pub value: String,
}

/// A conjunction of conditions on fields. Without any it selects everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldSelector {
    terms: Vec<FieldTerm>,
}

impl FieldSelector {
    /// Reads the text form; `\` escapes a comma, an equals sign or itself.
    pub fn parse(text: &str) -> Result<Self, SelectorError> {
        let mut terms = Vec::new();
        for part in split(text).into_iter().filter(|part| !part.is_empty()) {
            let Some((field, equal, value)) = split_term(part) else {
                return Err(SelectorError(format!("invalid selector: '{text}'; can't understand '{part}'")));
            };
            terms.push(FieldTerm { field: field.to_owned(), equal, value: unescape(value)? });
        }
        Ok(Self { terms })
    }

    /// The conditions.
    pub fn terms(&self) -> &[FieldTerm] {
        &self.terms
    }

    /// Whether it selects everything.
    pub fn is_everything(&self) -> bool {
        self.terms.is_empty()
    }

    /// The value a field must have, if it must have one: a list by `metadata.name` is a single read.
    pub fn required(&self, field: &str) -> Option<&str> {
        self.required_values(field).next()
    }

    /// Each value that a field must have. If they differ, nothing is selected.
    pub fn required_values(&self, field: &str) -> impl Iterator<Item = &str> {
        self.terms.iter().filter(move |term| term.equal && term.field == field).map(|term| term.value.as_str())
    }

    /// Whether the fields that `field` looks up are selected; an absent field is empty.
    pub fn matches<'a>(&self, field: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.terms.iter().all(|term| (field(&term.field).unwrap_or("") == term.value) == term.equal)
    }

    /// Fails on the first field that not every object has.
    pub fn check_standard(&self) -> Result<(), SelectorError> {
        let known = ["metadata.name", "metadata.namespace"];
        match self.terms.iter().find(|term| !known.contains(&term.field.as_str())) {
            Some(term) => Err(SelectorError(format!(
                "{} is not a known field selector: only {}",
                quoted(&term.field),
                known.map(quoted).join(", ")
            ))),
            None => Ok(()),
        }
    }

    /// Fails on the first field that `supported` does not know.
    pub fn check(&self, supported: impl Fn(&str) -> bool) -> Result<(), SelectorError> {
        match self.terms.iter().find(|term| !supported(&term.field)) {
            Some(term) => Err(SelectorError(format!("field label not supported: {}", term.field))),
            None => Ok(()),
        }
    }
}

fn split(text: &str) -> Vec<&str> {
    let (mut parts, mut start, mut escaped) = (Vec::new(), 0, false);
    for (index, byte) in text.bytes().enumerate() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b',' => {
                parts.push(&text[start..index]);
                start = index + 1;
            }
            _ => {}
        }
    }
    parts.push(&text[start..]);
    parts
}

fn split_term(term: &str) -> Option<(&str, bool, &str)> {
    let at = term.find(['=', '!'])?;
    let (field, rest) = term.split_at(at);
    match rest.as_bytes() {
        [b'!', b'=', ..] => Some((field, false, &rest[2..])),
        [b'=', b'=', ..] => Some((field, true, &rest[2..])),
        [b'=', ..] => Some((field, true, &rest[1..])),
        _ => None,
    }
}

fn unescape(value: &str) -> Result<String, SelectorError> {
    let mut out = String::with_capacity(value.len());
    let mut chars = value.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next() {
                Some(c @ ('\\' | ',' | '=')) => out.push(c),
                Some(c) => {
                    return Err(SelectorError(format!("invalid field selector: invalid escape sequence: \\{c}")));
                }
                None => return Err(SelectorError("invalid field selector: invalid escape sequence: \\".to_owned())),
            },
            ',' | '=' => {
                return Err(SelectorError(format!("invalid field selector: unescaped character in value: {c}")));
            }
            c => out.push(c),
        }
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parsing_and_matching() {
        let pod = |field: &str| match field {
            "metadata.name" => Some("web"),
            "status.phase" => Some("Running"),
            "odd" => Some("a,b=c\\"),
            _ => None,
        };
        for (selector, want) in [
            ("", true),
            ("metadata.name=web", true),
            ("metadata.name==web,status.phase!=Failed", true),
            ("status.phase!=Running", false),
            ("spec.nodeName=", true),
            ("spec.nodeName!=n1", true),
            ("odd=a\\,b\\=c\\\\", true),
            (",,", true),
        ] {
            assert_eq!(FieldSelector::parse(selector).unwrap().matches(pod), want, "{selector}");
        }
        let selector = FieldSelector::parse("metadata.name=web,a!=b").unwrap();
        assert_eq!((selector.required("metadata.name"), selector.required("a")), (Some("web"), None));
    }

    #[test]
    fn errors() {
        for (selector, want) in [
            ("a", "invalid selector: 'a'; can't understand 'a'"),
            ("a=b=c", "invalid field selector: unescaped character in value: ="),
            ("a=\\x", "invalid field selector: invalid escape sequence: \\x"),
        ] {
            assert_eq!(FieldSelector::parse(selector).unwrap_err().to_string(), want);
        }
        let unknown = FieldSelector::parse("spec.foo=1").unwrap().check(|field| field == "metadata.name");
        assert_eq!(unknown.unwrap_err().to_string(), "field label not supported: spec.foo");
    }
}

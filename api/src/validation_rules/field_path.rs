//! Parses a rule's `fieldPath`, such as `.ports['a.b'].name`.

use serde_json::Value;

/// The path as errors show it; `None` if it is malformed or leads to no field of the schema.
pub(super) fn normalize(mut rest: &str, mut schema: &Value) -> Option<String> {
    let mut path = String::new();
    while !rest.is_empty() {
        let name;
        (name, rest) = match rest.strip_prefix("['") {
            Some(quoted) => unquote(quoted)?,
            None => {
                let plain = rest.strip_prefix('.').filter(|plain| !plain.is_empty())?;
                let (name, rest) = plain.split_at(plain.find(['.', '[', ']']).unwrap_or(plain.len()));
                (name.to_owned(), rest)
            }
        };
        if let Some(properties) = schema["properties"].as_object().filter(|properties| !properties.is_empty()) {
            schema = properties.get(&name)?;
            path.extend([if path.is_empty() { "" } else { "." }, &name]);
        } else {
            schema = schema.get("additionalProperties")?;
            path.extend(["[", &name, "]"]);
        }
    }
    Some(path)
}

/// The name before `']`, and what follows.
fn unquote(text: &str) -> Option<(String, &str)> {
    let (mut name, mut rest) = (String::new(), text.chars());
    loop {
        name.push(match rest.next()? {
            '\'' => return Some((name, rest.as_str().strip_prefix(']')?)),
            '\\' => char::from(b"\x07\x08\x0c\n\r\t\x0b'\\"["abfnrtv'\\".find(rest.next()?)?]),
            other => other,
        });
    }
}

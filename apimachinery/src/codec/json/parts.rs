//! Takes a JSON document apart and puts it together, while its parts stay text.
//!
//! serde_json's `RawValue` cannot hold an API object, because it refuses a map that begins with the key that serde_json reserves.
//! The errors here are serde_json's, so that a caller can go on to decode a part with it.

use serde::de::Error as _;

use super::{Error, Scanner};

/// Passes the name of each member of an object, and the text of its value, to `visit`.
pub fn visit_members<'a>(json: &'a [u8], mut visit: impl FnMut(&str, &'a str)) -> serde_json::Result<()> {
    let text = str::from_utf8(json).map_err(serde_json::Error::custom)?;
    let visit_member = |scan: &mut Scanner<'a>| {
        let name = scan.key()?;
        visit(&name, scan.skip_within(usize::MAX)?);
        Ok(())
    };
    walk(text, *b"{}", visit_member).map_err(serde_json::Error::custom)
}

/// The texts of the named members of an object. An absent member is `null`, and the last of repeated ones counts.
pub fn members<'a, const COUNT: usize>(json: &'a [u8], names: [&str; COUNT]) -> serde_json::Result<[&'a str; COUNT]> {
    let mut texts = ["null"; COUNT];
    visit_members(json, |name, text| {
        if let Some(index) = names.iter().position(|wanted| *wanted == name) {
            texts[index] = text;
        }
    })?;
    Ok(texts)
}

/// The texts of the elements of a list. `null` has none.
pub fn elements(list: &str) -> serde_json::Result<Vec<&str>> {
    let mut texts = Vec::new();
    if list.trim_ascii() != "null" {
        let walked = walk(list, *b"[]", |scan| scan.skip_within(usize::MAX).map(|text| texts.push(text)));
        walked.map_err(serde_json::Error::custom)?;
    }
    Ok(texts)
}

/// Adds a member to the text of an object that has members already. The name needs no escapes, and the value is well-formed.
pub fn append_member(object: &mut String, name: &str, value: &str) {
    object.pop();
    object.extend([",\"", name, "\":", value, "}"]);
}

/// Has `read_entry` consume each entry between the brackets, which must enclose the whole text.
fn walk<'a>(
    text: &'a str,
    [open, close]: [u8; 2],
    mut read_entry: impl FnMut(&mut Scanner<'a>) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut scan = Scanner::new(text);
    if scan.peek()? != open {
        return Err(scan.unexpected(&format!("where '{}' was expected", char::from(open))));
    }

    let mut has_more = scan.open(close)?;
    while has_more {
        read_entry(&mut scan)?;
        has_more = scan.more(close)?;
    }
    scan.end()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_keep_their_text_whatever_it_holds() {
        let deep = format!("{}{}", "[".repeat(20_000), "]".repeat(20_000));
        for part in [r#"{"$serde_json::private::RawValue": "1"}"#, r#""\ud800""#, "1e999", &deep] {
            let object = format!(r#" {{"a": 1, "b": [{part} , 2], "\u0061": {part} }} "#);
            let [a, b, absent] = members(object.as_bytes(), ["a", "b", "c"]).unwrap();

            assert_eq!(a, part);
            assert_eq!(elements(b).unwrap(), [part, "2"]);
            assert!(elements(absent).unwrap().is_empty());
        }
    }

    #[test]
    fn what_is_not_one_whole_object_or_list_is_refused() {
        for json in [&b""[..], b"null", b"[]", b"{", b"{} {}", br#"{"a":}"#, br#"{"a":1,}"#, b"{\"a\":\"\xff\"}"] {
            assert!(members(json, ["a"]).is_err(), "{json:?}");
        }
        for json in ["", "{}", "[1", "[1,]", "[] []"] {
            assert!(elements(json).is_err(), "{json}");
        }
    }
}

//! The YAML codec. It converts YAML to and from JSON text, and leaves the rest to the JSON codec.
//!
//! Only the form matters here; names, types and repeated keys are checked by the one decoder in [`json`](crate::codec::json).
//! Aliases can make a small document huge, so the limits are on what it expands to.

use serde::de::{self, Deserialize, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::budget::BudgetBreach;
use std::{fmt, thread};

use crate::codec::json;

mod duplicates;
pub mod file;

/// The most JSON that a document may expand to. A ConfigMap of 1 MiB that consists of escapes needs 6 MiB.
const JSON_BYTES_MAX: usize = 8 << 20;
/// A little more than the JSON decoder takes, so that its message is the one that users see.
const DEPTH_MAX: usize = 210;
/// The parser recurses, with over 10 KiB of stack a level. So many levels fit on any thread; more get one of their own.
const SHALLOW: usize = 64;
const DEEP_STACK_BYTES: usize = 32 << 20;
/// The writer recurses too.
const WRITTEN_DEPTH_MAX: usize = 127;

/// Why a YAML document could not be read.
#[derive(Debug, thiserror::Error)]
#[error("error converting YAML to JSON: {0}")]
pub struct Error(#[from] Box<serde_saphyr::Error>);

/// The JSON text of a YAML document. JSON itself passes unchanged in meaning.
pub fn to_json(yaml: &str) -> Result<Vec<u8>, Error> {
    parse(yaml).map(|Text(text)| text)
}

/// Upstream's message for each key that a map has twice: `line 8: key "a" already set in map`.
pub fn duplicate_keys(yaml: &str) -> Vec<String> {
    parse(yaml).map_or_default(|duplicates::Duplicates(messages)| messages)
}

fn parse<T: de::DeserializeOwned + Send>(yaml: &str) -> Result<T, Error> {
    let read = |depth| -> Result<T, Error> {
        let mut options = options(depth);
        // As upstream's reader, take a bare key such as `on` for a boolean.
        options.no_schema = true;
        serde_saphyr::from_str_with_options(yaml, options).map_err(|error| Error(Box::new(error)))
    };
    match read(SHALLOW) {
        Err(error) if error.is_for_depth() => thread::scope(|scope| {
            let deep = thread::Builder::new().stack_size(DEEP_STACK_BYTES).spawn_scoped(scope, || read(DEPTH_MAX));
            deep.ok().and_then(|deep| deep.join().ok()).unwrap_or(Err(error))
        }),
        result => result,
    }
}

impl Error {
    fn is_for_depth(&self) -> bool {
        matches!(self.0.without_snippet(), serde_saphyr::Error::Budget { breach: BudgetBreach::Depth { .. }, .. })
    }
}

/// The YAML of a JSON text, keys in their order. What is no JSON, or too deep to be indented, stays as it is,
/// which is YAML too.
pub fn from_json(json: Vec<u8>) -> Vec<u8> {
    if json::indented(&json).is_none() {
        return json;
    }
    let value = json::to_exact_value(&json, WRITTEN_DEPTH_MAX).ok();
    let yaml = value.and_then(|value| serde_saphyr::to_string(&value).ok());
    yaml.map_or(json, String::into_bytes)
}

/// As upstream's reader: repeated keys are passed on for the JSON decoder to report, and 0644 is octal.
fn options(depth: usize) -> serde_saphyr::Options {
    serde_saphyr::options! {
        duplicate_keys: serde_saphyr::options::DuplicateKeyPolicy::PassThrough,
        legacy_octal_numbers: true,
        budget: serde_saphyr::budget! {
            max_depth: depth,
            max_nodes: crate::size::VALUES_MAX,
            max_total_scalar_bytes: JSON_BYTES_MAX,
            max_recorded_anchor_bytes: JSON_BYTES_MAX,
            // Charts use one anchor hundreds of times.
            enforce_alias_anchor_ratio: false,
        },
    }
}

/// Collects a document as JSON text, keeping the order of its keys.
struct Text(Vec<u8>);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut out = Vec::new();
        Append(&mut out).deserialize(deserializer)?;
        Ok(Self(out))
    }
}

/// Appends one value to the text.
struct Append<'a>(&'a mut Vec<u8>);

impl Append<'_> {
    fn text<E: de::Error>(self, text: &[u8]) -> Result<(), E> {
        self.0.extend_from_slice(text);
        self.within_limit()
    }

    fn within_limit<E: de::Error>(self) -> Result<(), E> {
        match self.0.len() > JSON_BYTES_MAX {
            true => Err(E::custom("the document expands to more than 8 MiB of JSON: use fewer aliases")),
            false => Ok(()),
        }
    }

    /// Ends a list or a map, each of whose members is followed by a comma.
    fn close<E: de::Error>(self, bracket: u8) -> Result<(), E> {
        self.0.pop_if(|last| *last == b',');
        self.text(&[bracket])
    }
}

impl<'de> DeserializeSeed<'de> for Append<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Append<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a YAML value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        self.text(b"null")
    }

    fn visit_none<E: de::Error>(self) -> Result<(), E> {
        self.text(b"null")
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<(), E> {
        self.text(if value { b"true" } else { b"false" })
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<(), E> {
        self.text(value.to_string().as_bytes())
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<(), E> {
        self.text(value.to_string().as_bytes())
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<(), E> {
        if !value.is_finite() {
            return Err(E::custom("numbers must be finite"));
        }
        json::write_node(self.0, &crate::schema::FieldKind::Float, &crate::Node::Float(value));
        self.within_limit()
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<(), E> {
        json::write_string(self.0, text);
        self.within_limit()
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        self.0.push(b'[');
        while items.next_element_seed(Append(self.0))?.is_some() {
            self.0.push(b',');
        }
        self.close(b']')
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        self.0.push(b'{');
        let mut key = self.0.len();
        while entries.next_key_seed(Append(self.0))?.is_some() {
            match self.0.get(key) {
                Some(b'"') => {}
                Some(b'[' | b'{') => return Err(de::Error::custom("a key must not be a list or a map")),
                // A key such as 1 or true is text in JSON.
                _ => {
                    self.0.insert(key, b'"');
                    self.0.push(b'"');
                }
            }
            self.0.push(b':');
            entries.next_value_seed(Append(self.0))?;
            self.0.push(b',');
            key = self.0.len();
        }
        self.close(b'}')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(yaml: &str) -> String {
        String::from_utf8(to_json(yaml).unwrap()).unwrap()
    }

    #[test]
    fn manifests_become_json() {
        let yaml = "apiVersion: v1\nkind: Pod\nmetadata:\n  name: web\n  labels: {a: \"1\", b: 'x y'}\nspec:\n  priority: 5\n  \
                    hostNetwork: true\n  nodeName: ~\n  containers:\n  - name: c\n    args: [\"a\", 'b']\n    command:\n    - |\n      two\n      lines\n";
        let expected = concat!(
            r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"web","labels":{"a":"1","b":"x y"}},"spec":{"priority":5,"#,
            r#""hostNetwork":true,"nodeName":null,"containers":[{"name":"c","args":["a","b"],"command":["two\nlines\n"]}]}}"#
        );
        assert_eq!(read(yaml), expected);
    }

    #[test]
    fn json_is_yaml() {
        assert_eq!(read(r#"{"a":{"b":[1,"2",null,true,1.5]}}"#), r#"{"a":{"b":[1,"2",null,true,1.5]}}"#);
    }

    #[test]
    fn repeated_keys_and_old_notations_are_passed_on() {
        assert_eq!(read("a: 1\na: 2"), r#"{"a":1,"a":2}"#);
        assert_eq!(read("a: 0644"), r#"{"a":420}"#);
        assert_eq!(read("a: yes"), r#"{"a":true}"#);
        assert_eq!(read("on: a"), r#"{"true":"a"}"#);
        assert_eq!(read("a: \"yes\"\nb: on x\n1: c"), r#"{"a":"yes","b":"on x","1":"c"}"#);
    }

    #[test]
    fn duplicate_keys_are_reported_at_the_line_of_their_value() {
        let yaml = "a: 1\nb:\n- {c: ~, c: 1.5, 2: true}\na:\n  d: x\n";
        assert_eq!(
            duplicate_keys(yaml),
            ["line 3: key \"c\" already set in map", "line 5: key \"a\" already set in map"]
        );
        assert_eq!(duplicate_keys(&"a: 1\n".repeat(500)).len(), 100);
    }

    #[test]
    fn many_aliases_and_deep_objects_are_read() {
        assert_eq!(read(&format!("[&a x{}]", ", *a".repeat(500))).matches('x').count(), 501);
        let deep = format!("{}[]{}", r#"{"a":"#.repeat(199), "}".repeat(199));
        assert_eq!(read(&deep), deep);
        assert!(to_json(&format!("{}1{}", "[".repeat(250), "]".repeat(250))).is_err());
    }

    #[test]
    fn aliases_do_not_expand_beyond_the_limit() {
        let level = |name: &str, of: &str| format!("{name}: &{name} [{}]\n", [format!("*{of}").as_str(); 9].join(","));
        let text = format!("a: &a \"{}\"\n", r"\0".repeat(7000));
        let error = to_json(&[text, level("b", "a"), level("c", "b"), level("d", "c")].concat()).unwrap_err();
        assert!(error.to_string().contains("more than 8 MiB"), "{error}");
    }

    #[test]
    fn what_is_too_deep_to_indent_stays_compact() {
        let deep = format!("{}{}1{}", "[".repeat(100), "1,".repeat(20_000), "]".repeat(100)).into_bytes();
        assert_eq!((json::pretty(&deep), from_json(deep.clone())), (deep.clone(), deep));
    }

    #[test]
    fn numbers_keep_their_last_digit() {
        let json = "[5.555555555555556e+84,5.555555555555557e+84,5.555555555555558e+84]";
        let written = String::from_utf8(from_json(read(json).into())).unwrap();
        assert_eq!(read(&written), read(json));
    }

    #[test]
    fn broken_documents_are_refused() {
        for bad in ["a: [1", "a: b: c", "{", "? [a]\n: b"] {
            assert!(to_json(bad).is_err(), "{bad}");
        }
    }
}

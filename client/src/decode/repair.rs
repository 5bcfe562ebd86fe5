//! Rewrites, in one pass, JSON that the API serves but the Rust types reject.
//!
//! | in the object | is read as |
//! |---|---|
//! | `null` for a required time or for a time in a map; a time that does not parse | Go's zero time |
//! | `null` for a list or map inside another | an empty one |
//! | free-form JSON nested deeper than [`DEPTH_MAX`] | an empty list or map at that depth |
//! | a number beyond the range of a float | 0 |
//! | half of a surrogate pair | U+FFFD, as in Go |
//! | the key that serde_json reserves | that key without its `$` |

use apimachinery::schema::{FieldKind, object_type, split_api_version};

/// serde_json stops at 128 levels.
const DEPTH_MAX: usize = 120;
const ZERO_TIME: &str = r#""0001-01-01T00:00:00Z""#;
const RESERVED_KEY: &str = "$serde_json::private::RawValue";

/// The repaired text; `None` when there is nothing to repair, or it is not JSON.
pub(super) fn repair(api_version: &str, kind: &str, json: &[u8]) -> Option<Vec<u8>> {
    let (group, version) = split_api_version(api_version);
    let kind = object_type(group, version, kind).map(FieldKind::Struct);
    let mut pass = Pass { text: json, at: 0, out: Vec::new(), copied: 0 };
    pass.value(Slot { kind, nullable: true }, 0)?;
    (pass.copied > 0).then(|| {
        pass.out.extend_from_slice(&json[pass.copied..]);
        pass.out
    })
}

/// What the schema says of the place of a value.
#[derive(Clone, Copy)]
struct Slot {
    /// `None` in free-form JSON.
    kind: Option<FieldKind>,
    nullable: bool,
}

impl Slot {
    const FREE: Self = Self { kind: None, nullable: true };

    fn member(self, key: &str) -> Self {
        match self.kind {
            Some(FieldKind::Map(kind)) => Self { kind: Some(*kind), nullable: false },
            Some(FieldKind::Struct(ty) | FieldKind::OrBool(ty) | FieldKind::OrList(ty)) => {
                ty.field(key).map_or(Self::FREE, |(_, field)| {
                    let slot = Self { kind: Some(field.kind), nullable: true };
                    Self { nullable: field.omit_empty || field.pointer || !slot.is_time(), ..slot }
                })
            }
            _ => Self::FREE,
        }
    }

    fn element(self) -> Self {
        match self.kind {
            Some(FieldKind::List(kind)) => Self { kind: Some(*kind), nullable: false },
            Some(FieldKind::OrList(_)) => self,
            _ => Self::FREE,
        }
    }

    fn is_time(self) -> bool {
        matches!(self.kind, Some(FieldKind::Time | FieldKind::MicroTime))
    }

    /// What takes the place of `null`, if anything has to.
    fn instead_of_null(self) -> Option<&'static str> {
        match self.kind.filter(|_| !self.nullable)? {
            FieldKind::Time | FieldKind::MicroTime => Some(ZERO_TIME),
            FieldKind::List(_) => Some("[]"),
            FieldKind::Map(_) => Some("{}"),
            _ => None,
        }
    }
}

struct Pass<'a> {
    text: &'a [u8],
    at: usize,
    out: Vec<u8>,
    /// `out` stands for the text up to here.
    copied: usize,
}

impl<'a> Pass<'a> {
    /// Replaces the text from `start` to the cursor, unless a part of it was replaced already.
    fn replace(&mut self, start: usize, with: &str) {
        if let Some(kept) = self.text.get(self.copied..start) {
            self.out.extend_from_slice(kept);
            self.out.extend_from_slice(with.as_bytes());
            self.copied = self.at;
        }
    }

    /// The next byte that is not white space or a separator.
    fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.text.get(self.at)? {
                b' ' | b'\t' | b'\r' | b'\n' | b',' | b':' => self.at += 1,
                byte => return Some(byte),
            }
        }
    }

    fn value(&mut self, slot: Slot, depth: usize) -> Option<()> {
        let first = self.peek()?;
        let start = self.at;
        match first {
            b'{' | b'[' if depth >= DEPTH_MAX => {
                self.skip_nested()?;
                self.replace(start, if first == b'{' { "{}" } else { "[]" });
            }
            b'{' => {
                self.at += 1;
                while self.peek()? != b'}' {
                    let key = self.key()?;
                    self.value(slot.member(key), depth + 1)?;
                }
                self.at += 1;
            }
            b'[' => {
                self.at += 1;
                while self.peek()? != b']' {
                    self.value(slot.element(), depth + 1)?;
                }
                self.at += 1;
            }
            b'"' => {
                let text = self.string()?;
                if slot.is_time() && std::str::from_utf8(text).ok().and_then(apimachinery::time::parse).is_none() {
                    self.replace(start, ZERO_TIME);
                }
            }
            _ => self.scalar(slot)?,
        }
        Some(())
    }

    fn scalar(&mut self, slot: Slot) -> Option<()> {
        let (start, rest) = (self.at, &self.text[self.at..]);
        let length = rest.iter().position(|byte| !byte.is_ascii_alphanumeric() && !b"+-.".contains(byte))?;
        self.at += length;
        let instead = match &rest[..length] {
            [] => return None,
            b"null" => slot.instead_of_null(),
            b"true" | b"false" => None,
            number => serde_json::from_slice::<f64>(number).is_err().then_some("0"),
        };
        if let Some(instead) = instead {
            self.replace(start, instead);
        }
        Some(())
    }

    fn key(&mut self) -> Option<&'a str> {
        let start = self.at;
        let key = std::str::from_utf8(self.string()?).ok()?;
        let may_be_reserved = key.starts_with(['$', '\\']);
        if may_be_reserved
            && serde_json::from_slice(&self.text[start..self.at]).is_ok_and(|key: String| key == RESERVED_KEY)
        {
            self.replace(start, &format!("\"{}\"", &RESERVED_KEY[1..]));
        }
        Some(key)
    }

    /// Passes the string at the cursor, and returns what is between its quotes.
    fn string(&mut self) -> Option<&'a [u8]> {
        if self.text.get(self.at) != Some(&b'"') {
            return None;
        }
        self.at += 1;
        let start = self.at;
        loop {
            match *self.text.get(self.at)? {
                b'"' => break,
                b'\\' => self.escape(),
                _ => self.at += 1,
            }
        }
        self.at += 1;
        Some(&self.text[start..self.at - 1])
    }

    fn escape(&mut self) {
        let start = self.at;
        match (self.code_unit(start), self.code_unit(start + 6)) {
            (Some(0xd800..0xdc00), Some(0xdc00..0xe000)) => self.at += 12,
            (Some(0xd800..0xe000), _) => {
                self.at += 6;
                self.replace(start, "\\ufffd");
            }
            _ => self.at += 2,
        }
    }

    /// The value of the `\uXXXX` at this position, if there is one.
    fn code_unit(&self, at: usize) -> Option<u16> {
        let digits = self.text.get(at..at + 6)?.strip_prefix(b"\\u")?;
        u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
    }

    /// Passes a list or map without recursion and without repairs.
    fn skip_nested(&mut self) -> Option<()> {
        let (mut open, mut quoted) = (0_usize, false);
        loop {
            match (*self.text.get(self.at)?, quoted) {
                (b'"', _) => quoted = !quoted,
                (b'\\', true) => self.at += 1,
                (b'{' | b'[', false) => open += 1,
                (b'}' | b']', false) => open -= 1,
                _ => {}
            }
            self.at += 1;
            if open == 0 {
                return Some(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn repaired(api_version: &str, kind: &str, json: &str) -> Option<String> {
        repair(api_version, kind, json.as_bytes()).map(|json| String::from_utf8(json).unwrap())
    }

    #[test]
    fn only_times_that_the_typed_form_requires_are_filled_in() {
        let json = r#"{"status":{"conditions":[{"lastTransitionTime":null,"type":"A"}]}}"#;
        assert_eq!(repaired("v1", "Service", json), Some(json.replace("null", ZERO_TIME)));
        assert_eq!(repaired("v1", "Pod", json), None);
        let list = format!(r#"{{"items":[{json}]}}"#);
        assert_eq!(repaired("v1", "ServiceList", &list), Some(list.replace("null", ZERO_TIME)));
        let stored = r#"{"spec":{"renewTime":"-001-12-31T23:00:00.000000Z"}}"#;
        let read = format!(r#"{{"spec":{{"renewTime":{ZERO_TIME}}}}}"#);
        assert_eq!(repaired("coordination.k8s.io/v1", "Lease", stored), Some(read));
    }

    #[test]
    fn free_form_json_becomes_what_serde_reads() {
        let json = r#"{"a":[1e999,1.5,"\ud83d\ude00\ud83d \\ud83d"],"\u0024serde_json::private::RawValue":null}"#;
        let read = r#"{"a":[0,1.5,"\ud83d\ude00\ufffd \\ud83d"],"serde_json::private::RawValue":null}"#;
        assert_eq!(repaired("example.com/v1", "Widget", json).as_deref(), Some(read));
        let deep = format!(r#"{{"a":{}"]\"\ud83d"{},"b":1}}"#, "[".repeat(100_000), "]".repeat(100_000));
        let value: serde_json::Value = serde_json::from_str(&repaired("", "", &deep).unwrap()).unwrap();
        assert_eq!(value["b"], 1);
    }

    #[test]
    fn what_is_not_json_is_left_alone() {
        for text in ["", "ok", "{", "[}", "{1:2}", r#"{"a":"\"#, r#"{"a":"\ud800"#, r#"{"a":1e999"#] {
            assert_eq!(repaired("v1", "Pod", text), None, "{text}");
        }
    }
}

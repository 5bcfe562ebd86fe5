//! The size of an object in values, which says more about the work and the memory that it takes than its bytes do: 3 MiB of `{},`
//! are a million objects.

pub use crate::text::clip;
use crate::value::{Node, Struct};

/// Scalars, lists and objects in one object.
pub const VALUES_MAX: usize = 250_000;
/// Objects and maps in one object. Each takes several hundred bytes of memory.
pub const OBJECTS_MAX: usize = 50_000;
/// Keys and strings in one object, after defaults and YAML aliases have been expanded.
pub const TEXT_BYTES_MAX: usize = 8 << 20;
/// No JSON or protobuf up to this length passes a limit.
pub const SAFE_BYTES: usize = 2 * OBJECTS_MAX;

/// What was counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// Scalars, lists and objects.
    pub values: usize,
    /// Objects, except empty ones that are the value of a key.
    pub objects: usize,
    /// The bytes of keys and strings.
    pub text_bytes: usize,
}

/// The limit that an object passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the limit is {limit} {unit} in one object: split it into several")]
pub struct TooLarge {
    limit: usize,
    unit: &'static str,
}

impl Size {
    /// Counts the values of a JSON text without parsing it.
    pub fn of_json(json: &[u8]) -> Self {
        let (mut size, mut before, mut bytes) = (Self::default(), [0; 2], json.iter());
        while let Some(&byte) = bytes.next() {
            match byte {
                b' ' | b'\t' | b'\r' | b'\n' => continue,
                b'"' => {
                    while let Some(&byte) = bytes.next().filter(|byte| **byte != b'"') {
                        if byte == b'\\' {
                            bytes.next();
                        }
                    }
                }
                b',' | b'[' => size.values += 1,
                b'{' => (size.values, size.objects) = (size.values + 1, size.objects + 1),
                // What is empty has no first value.
                b']' if before[1] == b'[' => size.values -= 1,
                b'}' if before[1] == b'{' => {
                    size.values -= 1;
                    size.objects -= usize::from(before[0] == b':');
                }
                _ => {}
            }
            before = [before[1], byte];
        }
        size
    }

    /// Counts a value with everything in it.
    pub fn add(&mut self, node: &Node) {
        self.values += 1;
        match node {
            Node::Str(text) | Node::Raw(text) => self.text_bytes += text.len(),
            Node::Struct(fields) => self.add_fields(fields),
            Node::List(items) => items.iter().for_each(|item| self.add(item)),
            Node::Map(map) => {
                self.objects += usize::from(!map.is_empty());
                for (key, value) in map.iter() {
                    self.text_bytes += key.len();
                    self.add(value);
                }
            }
            Node::Null | Node::Bool(_) | Node::Int(_) | Node::Float(_) => {}
        }
    }

    /// Counts a struct with everything in it.
    pub fn add_fields(&mut self, fields: &Struct) {
        self.objects += usize::from(!fields.is_empty());
        fields.iter().for_each(|(_, value)| self.add(value));
    }

    /// Refuses what passes a limit.
    pub fn check(self) -> Result<(), TooLarge> {
        self.check_growth(Self::default())
    }

    /// Refuses what passes a limit and has grown. An object that was stored before there was a limit can still be changed.
    pub fn check_growth(self, before: Self) -> Result<(), TooLarge> {
        let counts = [
            (self.values, before.values, VALUES_MAX, "values"),
            (self.objects, before.objects, OBJECTS_MAX, "nested objects"),
            (self.text_bytes, before.text_bytes, TEXT_BYTES_MAX, "bytes of text"),
        ];
        let passed = counts.into_iter().find(|(now, before, limit, _)| now > limit && now > before);
        passed.map_or(Ok(()), |(_, _, limit, unit)| Err(TooLarge { limit, unit }))
    }
}

/// Refuses a JSON text with too many values.
pub fn check_json(json: &[u8]) -> Result<(), TooLarge> {
    if json.len() <= SAFE_BYTES { Ok(()) } else { Size::of_json(json).check() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_counted_outside_its_strings() {
        for (json, values, objects) in [
            ("{}", 0, 1),
            (r#"{"a": 1, "b": [1, 2], "c": [ ]}"#, 5, 1),
            (r#"{"a": [{}, {}], "f:b": { }}"#, 4, 3),
            (r#"{"a,{[": "\",{[\\", "b": 1}"#, 2, 1),
            ("]}:}\"", 0, 0),
        ] {
            let size = Size::of_json(json.as_bytes());
            assert_eq!((size.values, size.objects), (values, objects), "{json}");
        }
    }

    #[test]
    fn what_is_over_a_limit_already_may_change_but_not_grow() {
        let size = |values| Size { values, ..Size::default() };
        assert_eq!(size(VALUES_MAX).check(), Ok(()));
        assert!(size(VALUES_MAX + 1).check().unwrap_err().to_string().contains("250000 values"));
        assert_eq!(size(VALUES_MAX + 5).check_growth(size(VALUES_MAX + 5)), Ok(()));
        assert!(size(VALUES_MAX + 6).check_growth(size(VALUES_MAX + 5)).is_err());
    }
}

//! Transcodes JSON text to protobuf.

use base64::Engine as _;

use super::backward::Backward;
use super::items::{Neighbour, Part};
use super::outline::{Found, NONE, Value, outline};
use crate::codec::json::{self, parse_duration, parse_time};
use crate::schema::{FieldKind, Type, Wire};
use crate::value::Struct;

/// The message of a struct of type `ty`, without envelope, from its canonical JSON. Fields may stand in any order; those
/// that the type does not have are left out.
pub fn message(ty: Type, json: &[u8]) -> Result<Vec<u8>, json::Error> {
    write_message(ty, &json::text(json), &Neighbour::default(), None)
}

/// The same with a neighbour to copy from; notes the `parts` that the next one may copy.
pub(super) fn write_message(
    ty: Type,
    text: &str,
    neighbour: &Neighbour,
    parts: Option<&mut Vec<Part>>,
) -> Result<Vec<u8>, json::Error> {
    let (found, last) = outline(ty, text, neighbour)?;
    let mut out = Backward::with_capacity(text.len().max(256));
    Encoder { found: &found, parts }.fields(&mut out, ty, &mut { last });
    Ok(out.into_bytes())
}

/// The message of a struct, without envelope.
///
/// # Panics
/// If a field holds what it is not for: a mistake in the calling code, never in data.
pub fn encode_message(value: &Struct) -> Vec<u8> {
    let message = message(value.ty(), &json::encode_struct(value));
    message.unwrap_or_else(|error| panic!("{:?} cannot be written: {error}", value.ty()))
}

struct Encoder<'a> {
    found: &'a [Found<'a>],
    parts: Option<&'a mut Vec<Part>>,
}

impl Encoder<'_> {
    fn fields(&mut self, out: &mut Backward, ty: Type, last: &mut usize) {
        self.entries(out, ty, ty.wire, 0, last);
    }

    /// Writes what stands on the wire for these entries; their field 0 is field `first` of `ty`.
    fn entries(&mut self, out: &mut Backward, ty: Type, wire: &[Wire], first: u16, last: &mut usize) {
        for entry in wire.iter().rev() {
            match entry {
                Wire::Inline { tag, first: inner, ty: inlined } => {
                    let end = out.len();
                    self.entries(out, ty, inlined.wire, first + inner, last);
                    out.nest(*tag, end);
                }
                Wire::Field { tag, index } => {
                    let field = &ty.fields[usize::from(first + index)];
                    let found = &self.found[*last];
                    if found.place == field.place {
                        *last = found.before;
                        let end = out.len();
                        match &found.value {
                            Value::Same(wire) => out.put(wire),
                            value => self.value(out, *tag, &field.kind, value),
                        }
                        if let Some(parts) = &mut self.parts {
                            Part { owner: ty, place: field.place, text: found.text.clone(), wire: end..out.len() }
                                .note(parts);
                        }
                    } else if !field.pointer && !matches!(field.kind, FieldKind::Bytes) {
                        self.value(out, *tag, &field.kind, &Value::Zero);
                    }
                }
            }
        }
    }

    fn value(&mut self, out: &mut Backward, tag: u32, kind: &FieldKind, value: &Value<'_>) {
        let end = out.len();
        match kind {
            FieldKind::Bool | FieldKind::Int32 | FieldKind::Int64 => return out.int(tag, value.int()),
            FieldKind::Float => return out.float(tag, value.float()),
            FieldKind::String => return out.bytes(tag, value.text().as_bytes()),
            FieldKind::Bytes => {
                let bytes = base64::engine::general_purpose::STANDARD.decode(value.text()).unwrap_or_default();
                return out.bytes(tag, &bytes);
            }
            FieldKind::List(element) => return self.list(out, tag, element, value.last()),
            FieldKind::Map(kind) => return self.map(out, tag, kind, value.last()),
            FieldKind::Open(_) => return,
            FieldKind::Time | FieldKind::MicroTime => {
                // The zero time is an empty message.
                if let Ok(time) = parse_time(value.text()) {
                    let micro = matches!(kind, FieldKind::MicroTime);
                    out.int(2, if micro { time.subsec_nanosecond().into() } else { 0 });
                    out.int(1, time.as_second());
                }
            }
            FieldKind::Duration => out.int(1, parse_duration(value.text()).unwrap_or_default()),
            FieldKind::Quantity => {
                let text = value.text();
                out.bytes(1, if text.is_empty() { b"0" } else { text.as_bytes() });
            }
            FieldKind::IntOrString => {
                out.bytes(3, value.text().as_bytes());
                out.int(2, value.int());
                out.int(1, i64::from(matches!(value, Value::Text(_))));
            }
            FieldKind::Raw | FieldKind::FieldsV1 => {
                if let Value::Text(text) = value {
                    out.bytes(1, text.as_bytes());
                }
            }
            FieldKind::Struct(ty) => self.fields(out, ty, &mut value.last()),
            FieldKind::OrBool(ty) => match value {
                // A schema allows what it describes.
                Value::Struct(_) => {
                    self.value(out, 2, &FieldKind::Struct(ty), value);
                    out.int(1, 1);
                }
                _ => out.int(1, value.int()),
            },
            FieldKind::OrList(ty) => match value {
                Value::Items(last) => self.list(out, 2, &FieldKind::Struct(ty), *last),
                _ => self.value(out, 1, &FieldKind::Struct(ty), value),
            },
        }
        out.nest(tag, end);
    }

    fn list(&mut self, out: &mut Backward, tag: u32, element: &FieldKind, mut last: usize) {
        while last != NONE {
            let found = &self.found[last];
            self.value(out, tag, element, &found.value);
            last = found.before;
        }
    }

    fn map(&mut self, out: &mut Backward, tag: u32, kind: &FieldKind, mut last: usize) {
        while last != NONE {
            let (found, end) = (&self.found[last], out.len());
            if let FieldKind::List(_) = kind {
                self.value(out, 1, kind, &found.value);
                out.nest(2, end);
            } else {
                self.value(out, 2, kind, &found.value);
            }
            let key = &self.found[found.before];
            out.bytes(1, key.value.text().as_bytes());
            out.nest(tag, end);
            last = key.before;
        }
    }
}

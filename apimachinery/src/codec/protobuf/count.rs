//! Counts the values of a message without decoding it.

use super::decode::DEPTH_MAX;
use super::wire::{Reader, Value};
use crate::schema::{FieldKind, Type, Wire};
use crate::size::Size;

pub(super) fn message(ty: Type, bytes: &[u8], depth: usize, size: &mut Size) {
    for (tag, value) in fields(bytes).filter(|_| depth <= DEPTH_MAX) {
        let Ok(position) = ty.wire.binary_search_by_key(&tag, Wire::tag) else { continue };
        match (&ty.wire[position], value) {
            (Wire::Inline { ty, .. }, Value::Bytes(bytes)) => message(ty, bytes, depth, size),
            (Wire::Field { index, .. }, Value::Bytes(bytes)) => match &ty.fields[usize::from(*index)].kind {
                // Go writes a field that is not set as an empty one, which decodes to nothing.
                kind if bytes.is_empty() && !matches!(kind, FieldKind::List(_) | FieldKind::Map(_)) => {}
                kind => occurrence(kind, bytes, depth, size),
            },
            (Wire::Field { index, .. }, _) => {
                size.values += usize::from(matches!(ty.fields[usize::from(*index)].kind, FieldKind::List(_)));
            }
            (Wire::Inline { .. }, _) => {}
        }
    }
}

/// One occurrence of a field: a value, an item of a list or an entry of a map.
fn occurrence(kind: &FieldKind, bytes: &[u8], depth: usize, size: &mut Size) {
    let inner = fields(bytes)
        .filter_map(|(tag, value)| if let Value::Bytes(bytes) = value { Some((tag, bytes)) } else { None });
    match kind {
        FieldKind::List(FieldKind::Bool | FieldKind::Int32 | FieldKind::Int64) => {
            size.values += bytes.iter().filter(|byte| **byte < 0x80).count();
        }
        FieldKind::List(item) => occurrence(item, bytes, depth, size),
        FieldKind::Map(kind) => {
            size.values += 1;
            for (_, bytes) in inner.filter(|(tag, _)| *tag == 2) {
                match kind {
                    FieldKind::List(_) => size.values += fields(bytes).count(),
                    FieldKind::Struct(_) | FieldKind::OrBool(_) | FieldKind::OrList(_) => {
                        occurrence(kind, bytes, depth, size)
                    }
                    _ => {}
                }
            }
        }
        FieldKind::Struct(ty) => {
            (size.values, size.objects) = (size.values + 1, size.objects + 1);
            message(ty, bytes, depth + 1, size);
        }
        FieldKind::OrBool(ty) | FieldKind::OrList(ty) => {
            inner.for_each(|(_, bytes)| occurrence(&FieldKind::Struct(ty), bytes, depth, size));
        }
        FieldKind::Raw | FieldKind::FieldsV1 => {
            for json in inner.map(|(_, bytes)| Size::of_json(bytes)) {
                (size.values, size.objects) = (size.values + json.values + 1, size.objects + json.objects);
            }
        }
        _ => size.values += 1,
    }
}

/// The fields of a message, up to the first that is malformed.
fn fields(bytes: &[u8]) -> impl Iterator<Item = (u32, Value<'_>)> {
    let mut reader = Reader::new(bytes);
    std::iter::from_fn(move || reader.next().ok()?)
}

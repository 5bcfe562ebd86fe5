//! Encodes list items. Adjacent items are often replicas, so the parts that an item shares with the previous one are
//! copied from that one's message.

use std::{ops::Range, ptr};

use super::{encode::write_message, wire::write_bytes};
use crate::{codec::json, schema::Type};

/// A shorter value is read sooner than it is found.
const TEXT_MIN: usize = 48;
/// Parts remembered of one item: each is compared with every value of the next.
const PARTS_MAX: usize = 64;

/// A field whose value is an object or a list in JSON. Such a text ends by itself, so whatever begins with it is the same value.
pub(super) struct Part {
    pub(super) owner: Type,
    pub(super) place: u16,
    /// Where its value stands in the JSON.
    pub(super) text: Range<usize>,
    /// Where it stands in the message, with its tags; counted from the end.
    pub(super) wire: Range<usize>,
}

impl Part {
    /// Adds it to the parts of an item, if that may pay.
    pub(super) fn note(self, parts: &mut Vec<Self>) {
        if self.text.len() >= TEXT_MIN && parts.len() < PARTS_MAX {
            parts.push(self);
        }
    }
}

/// An item in both forms.
#[derive(Default)]
pub(super) struct Neighbour {
    text: String,
    message: Vec<u8>,
    parts: Vec<Part>,
}

impl Neighbour {
    /// If it has the value that `text` begins with in this field: the length of that value, and the field as it is on the wire.
    pub(super) fn same(&self, owner: Type, place: u16, text: &str) -> Option<(usize, &[u8])> {
        let mut parts = self.parts.iter().filter(|part| part.place == place && ptr::eq(part.owner, owner));
        let part = parts.find(|part| text.starts_with(&self.text[part.text.clone()]))?;
        let end = self.message.len();
        Some((part.text.len(), &self.message[end - part.wire.end..end - part.wire.start]))
    }
}

/// Writes the items of a list, one after the other.
pub struct ItemWriter {
    ty: Type,
    last: Neighbour,
}

impl ItemWriter {
    /// For items of this type.
    pub fn new(ty: Type) -> Self {
        Self { ty, last: Neighbour::default() }
    }

    /// Writes an item from its canonical JSON: its [`message`](super::message), as a field of the list.
    pub fn write(&mut self, out: &mut Vec<u8>, json: &[u8]) -> Result<(), json::Error> {
        let (text, mut parts) = (json::text(json), Vec::with_capacity(PARTS_MAX));
        let message = write_message(self.ty, &text, &self.last, Some(&mut parts))?;
        write_bytes(out, 2, &message);
        self.last = Neighbour { text: text.into_owned(), message, parts };
        Ok(())
    }
}

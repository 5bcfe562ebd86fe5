//! What can still be read of a log that is damaged. Nothing is changed.
//!
//! Each record names the one before it, so whatever is missing in between is noticed, be it a byte or a file.

use std::path::Path;

use bytes::BytesMut;

use super::{Content, HEADER, Owner, Record, SEGMENT_HEADER, WalError, aligned, sequences};
use crate::{
    env::Disk,
    storage::wal::{Entry, Position},
};

/// A part of the log, in the order in which it was written.
#[derive(Clone, Debug)]
pub(crate) enum Part {
    /// An entry.
    Entry(Entry),
    /// Every entry after this one was taken out of the log.
    Truncate(Option<Position>),
    /// Something that cannot be read, whatever it was.
    Hole,
}

/// Hands over every part of a log.
pub(crate) fn salvage(disk: &dyn Disk, dir: &Path, owner: Owner, mut take: impl FnMut(Part)) -> Result<(), WalError> {
    let mut last_crc = None;
    for sequence in sequences(disk, dir)? {
        let content = match Content::open(disk, dir, sequence, owner, BytesMut::new()) {
            Err(WalError::Corrupt { .. }) => continue,
            opened => opened?,
        };
        let mut at = SEGMENT_HEADER;
        while at + HEADER <= content.bytes.len() {
            let Some((header, payload)) = content.record(at) else {
                at += aligned(1);
                continue;
            };
            at += header.stride();
            if last_crc.replace(header.crc).is_some_and(|crc| crc != header.previous) {
                take(Part::Hole);
            }
            match Record::decode(header.kind, &payload) {
                Some(Record::Entry(entry)) => take(Part::Entry(entry)),
                Some(Record::Truncate(last)) => take(Part::Truncate(last)),
                Some(Record::Vote(_) | Record::Committed(_) | Record::Purge(_)) => {}
                None => take(Part::Hole),
            }
        }
    }
    Ok(())
}

//! Reading the log back at start.
//!
//! The last record of each segment is named by the header of the next. In the last one the records
//! end where nothing readable follows. What stands behind that point decides: a record of a batch that can only have been
//! written after the unreadable one was acknowledged means damage; anything else is a torn write and is cut. Such a record follows
//! within half a second of the last acknowledgement (`Wal::seal`).
//!
//! Damaged records may have been votes, truncations or entries, so the vote and all entries before them are forgotten. The log is
//! refused unless the records after them make up for that:
//!
//! - A vote follows. Each vote record replaces all earlier ones.
//! - An entry follows. It was appended to the log's end, so the records from there on decide everything from its index on.
//! - The first entry that remains is committed. It then counts as purged, and `Persistence::check_log` demands a state that holds it.

use std::{collections::BTreeMap, ops::Range, path::Path, sync::Arc};

use bytes::{Bytes, BytesMut};

use super::{
    Options, Owner, Position, WalError,
    index::{Index, Location},
    record::{HEADER, Header, Place, Record, aligned},
    segment::{SEGMENT_HEADER, SUFFIX, Segment, SegmentHeader, path_of},
};
use crate::env::Disk;

pub(super) mod salvage;

/// Where the writer goes on.
pub(super) struct Tail {
    pub(super) sequence: u64,
    pub(super) segment: Arc<Segment>,
    pub(super) offset: u64,
    pub(super) length: u64,
    /// The number of the last batch.
    pub(super) batch: u64,
    pub(super) crc: u32,
    /// For each segment, the highest index of an entry in it.
    pub(super) highest: BTreeMap<u64, Option<u64>>,
}

/// A log read back.
pub(super) struct Recovered {
    pub(super) index: Index,
    /// `None` when the log is new.
    pub(super) tail: Option<Tail>,
    /// The entries up to this one are lost to damage.
    pub(super) lost: Option<Position>,
}

pub(super) fn recover(disk: &dyn Disk, dir: &Path, owner: Owner, options: Options) -> Result<Recovered, WalError> {
    disk.create_folder(dir).map_err(|source| WalError::io(dir, source))?;
    let sequences = sequences(disk, dir)?;
    let mut index = Index::new(options.cache_bytes);
    let mut tail: Option<Tail> = None;
    let (mut damage, mut lost) = (None, None);
    // One for all segments: memory that is new to the process takes longer to get than to fill.
    let mut buffer = BytesMut::new();
    for (at, sequence) in sequences.iter().enumerate() {
        let read = Content::open(disk, dir, *sequence, owner, buffer)?;
        if let Some(tail) = &tail {
            if *sequence != tail.sequence + 1 {
                let what = format!("the segment before it, {:016x}, is missing", sequence - 1);
                return Err(WalError::corrupt(&read.segment.path, 0, what));
            }
            if read.header.previous != tail.crc || read.header.batch != tail.batch + 1 {
                damage = Some(pass_over(&tail.segment, tail.offset, "records are missing at its end", &mut index));
            }
        }
        let before = tail.take();
        let (mut replayed, last_batch) = read.replay(before, &mut index, &mut damage)?;
        if at + 1 == sequences.len() {
            // Before anything is written: a log that is refused stays as it is.
            if let Some(damage) = damage.take() {
                lost = lost_to(damage, &index)?;
                // Any segment may hold lost entries, and stays until their purge is recorded.
                replayed.highest.values_mut().for_each(|highest| *highest = lost.map(|at| at.index).max(*highest));
            }
            read.make_durable(last_batch.start, last_batch.end)?;
        }
        tail = Some(replayed);
        buffer = read.bytes.try_into_mut().unwrap_or_default();
    }
    let begins_late = sequences.first().is_some_and(|first| *first != 1) && index.purged.is_none();
    if let (Some(tail), Some(Position { index: first, .. }), None) = (&tail, index.first(), lost)
        && (begins_late || index.purged.is_some_and(|purged| purged.index + 1 != first))
    {
        let what = format!("entries are missing between {:?} and {first}", index.purged);
        return Err(WalError::corrupt(&tail.segment.path, 0, what));
    }
    // The same for names.
    disk.flush_folder(dir).map_err(|source| WalError::io(dir, source))?;
    Ok(Recovered { index, tail, lost })
}

/// The segments in order; leftovers of an interrupted preparation are removed.
fn sequences(disk: &dyn Disk, dir: &Path) -> Result<Vec<u64>, WalError> {
    let mut sequences = Vec::new();
    for path in disk.list(dir).map_err(|source| WalError::io(dir, source))? {
        let stem = path.file_stem().and_then(|stem| stem.to_str());
        match (path.extension().and_then(|suffix| suffix.to_str()), stem) {
            (Some(SUFFIX), Some(stem)) => match u64::from_str_radix(stem, 16) {
                Ok(sequence) => sequences.push(sequence),
                Err(_) => return Err(WalError::corrupt(&path, 0, "not the name of a segment")),
            },
            (Some("spare"), _) => disk.remove(&path).map_err(|source| WalError::io(&path, source))?,
            _ => {}
        }
    }
    sequences.sort_unstable();
    Ok(sequences)
}

/// Forgets what damaged records may have changed. Returns the error for the case that nothing makes up for it.
fn pass_over(segment: &Segment, offset: u64, what: &str, index: &mut Index) -> WalError {
    tracing::warn!(path = %segment.path.display(), offset, what, "the log is damaged");
    segment.damage.get_or_init(|| what.to_owned());
    index.clear();
    index.vote = None;
    WalError::corrupt(&segment.path, offset, what)
}

/// The entry that the state must hold for a damaged log to be usable; `None` if all that is lost was purged anyway.
fn lost_to(damage: WalError, index: &Index) -> Result<Option<Position>, WalError> {
    match index.vote.and(index.first()) {
        Some(first) if index.purged.is_some_and(|purged| purged.index + 1 == first.index) => Ok(None),
        Some(first) if index.committed.is_some_and(|committed| committed.index >= first.index) => Ok(Some(first)),
        _ => Err(damage),
    }
}

/// A segment in memory.
struct Content {
    segment: Arc<Segment>,
    header: SegmentHeader,
    bytes: Bytes,
}

impl Content {
    fn open(disk: &dyn Disk, dir: &Path, sequence: u64, owner: Owner, mut bytes: BytesMut) -> Result<Self, WalError> {
        let path = path_of(dir, sequence);
        let io = |source| WalError::io(&path, source);
        let file = disk.open(&path).map_err(io)?;
        bytes.resize(usize::try_from(file.length().map_err(io)?).unwrap_or(usize::MAX), 0);
        file.read_at(&mut bytes, 0).map_err(io)?;
        let header = SegmentHeader::decode(&bytes, &path, owner)?;
        if header.sequence != sequence {
            return Err(WalError::corrupt(&path, 32, "its name and its header disagree"));
        }
        let segment = Segment::new(path, file, header.salt);
        Ok(Self { segment, header, bytes: bytes.freeze() })
    }

    /// Also returns where the last batch stands.
    fn replay(
        &self,
        before: Option<Tail>,
        index: &mut Index,
        damage: &mut Option<WalError>,
    ) -> Result<(Tail, Range<usize>), WalError> {
        let (path, sequence) = (&self.segment.path, self.header.sequence);
        let mut at = SEGMENT_HEADER;
        let (mut batch, mut crc, mut complete) = (self.header.batch.wrapping_sub(1), self.header.previous, true);
        let (mut highest, mut last_batch) = (None::<u64>, at);
        index.add_segment(sequence, self.segment.clone());
        loop {
            let Some((header, payload)) = self.record(at).filter(|(header, _)| header.previous == crc) else {
                // The record at `at` belongs to the batch under way, or to the next when the last one is complete.
                let torn = if complete { batch + 1 } else { batch };
                let Some((next, header)) = self.later_batch(at, torn) else { break };
                let what = format!("an unreadable record before the readable one at byte {next}");
                *damage = Some(pass_over(&self.segment, at as u64, &what, index));
                (at, crc) = (next, header.previous);
                continue;
            };
            let Some(record) = Record::decode(header.kind, &payload) else {
                return Err(WalError::corrupt(path, at as u64, "a record of unknown shape"));
            };
            if let Record::Entry(entry) = &record {
                highest = highest.max(Some(entry.index));
            }
            let length = u32::try_from(header.stride()).unwrap_or(u32::MAX);
            self.apply(record, Location { segment: sequence, offset: at as u64, length }, index)?;
            if header.batch != batch {
                last_batch = at;
            }
            (batch, crc, complete) = (header.batch, header.crc, header.last);
            at += header.stride();
        }
        self.segment.note_flushed(&self.bytes[..at.min(self.bytes.len())]);
        let mut all = before.map(|before| before.highest).unwrap_or_default();
        all.insert(sequence, highest);
        let length = self.bytes.len() as u64;
        let tail =
            Tail { sequence, segment: self.segment.clone(), offset: at as u64, length, batch, crc, highest: all };
        Ok((tail, last_batch..at))
    }

    /// The whole record at `at`.
    fn record(&self, at: usize) -> Option<(Header, Bytes)> {
        let place = Place { salt: self.header.salt, offset: at as u64 };
        let header = Header::decode(self.bytes.get(at..)?, place)?;
        let end = at + HEADER + header.length;
        let payload = (end <= self.bytes.len()).then(|| self.bytes.slice(at + HEADER..end))?;
        header.matches(&payload).then_some((header, payload))
    }

    fn apply(&self, record: Record, location: Location, index: &mut Index) -> Result<(), WalError> {
        match record {
            // A copy, so that a cached entry does not keep the whole segment in memory.
            Record::Entry(mut entry) => {
                entry.data = Bytes::copy_from_slice(&entry.data);
                index
                    .replay(entry, location)
                    .map_err(|what| WalError::corrupt(&self.segment.path, location.offset, what))?;
            }
            Record::Vote(vote) => index.vote = Some(vote),
            Record::Committed(position) => index.committed = Some(position),
            Record::Truncate(last) => index.truncate_after(last),
            Record::Purge(upto) => index.purge(upto),
        }
        Ok(())
    }

    /// The first record from `from` on that was written after batch `torn` had been acknowledged.
    fn later_batch(&self, from: usize, torn: u64) -> Option<(usize, Header)> {
        let offsets = (from..self.bytes.len()).step_by(aligned(1));
        offsets.filter_map(|at| Some((at, self.record(at)?.0))).find(|(_, header)| header.batch > torn)
    }

    /// Nothing of a torn write may ever be read as part of a later one. And what was read may stand in the page cache
    /// alone, when the process before this one died between write and flush: it counts from now on, so it has to be durable.
    /// The last batch is written again before: after a flush that failed the kernel takes it for written, and would not
    /// write it with the next one. The batches before it are durable: no batch is written before that.
    fn make_durable(&self, last_batch: usize, end: usize) -> Result<(), WalError> {
        let io = |source| WalError::io(&self.segment.path, source);
        let rest = &self.bytes[end.min(self.bytes.len())..];
        if !rest.iter().all(|byte| *byte == 0) {
            tracing::warn!(path = %self.segment.path.display(), offset = end, "truncating a torn write at the end of the log");
            self.segment.file.write_at(&vec![0; rest.len()], end as u64).map_err(io)?;
        }
        self.segment.file.write_at(&self.bytes[last_batch..end], last_batch as u64).map_err(io)?;
        self.segment.file.flush().map_err(io)
    }
}

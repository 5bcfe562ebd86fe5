//! openraft's log, on the write-ahead log.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
};

use bytes::Bytes;
use openraft::{
    LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};

use super::type_config::{Entry, EntryPayload, LogId, Payload, Types, Vote};
use crate::{
    state_machine::Position,
    storage::wal::{self, EntryKind, Wal},
};

/// Entries handed over at once hold about this many bytes at most.
const READ_BYTES_MAX: usize = 1 << 20;

/// The log of one member; clones share it.
#[derive(Clone)]
pub(crate) struct LogStorage {
    wal: Wal,
}

impl LogStorage {
    pub(crate) fn new(wal: Wal) -> Self {
        Self { wal }
    }

    async fn read(&self, from: u64, to: u64) -> io::Result<Vec<Entry>> {
        convert_all(self.wal.read(from, to, READ_BYTES_MAX).await?, from_wal)
    }
}

/// In one allocation: collecting results knows no length beforehand, and moves what it has each time that doubles.
pub(super) fn convert_all<I: IntoIterator, T>(
    entries: I,
    convert: impl Fn(I::Item) -> io::Result<T>,
) -> io::Result<Vec<T>> {
    let entries = entries.into_iter();
    let mut all = Vec::with_capacity(entries.size_hint().0);
    for entry in entries {
        all.push(convert(entry)?);
    }
    Ok(all)
}

pub(crate) fn position(id: LogId) -> wal::Position {
    wal::Position { term: id.leader_id.term, index: id.index }
}

pub(crate) fn log_id(position: wal::Position) -> LogId {
    LogId::new_term_index(position.term, position.index)
}

/// The last vote that was made durable.
pub(crate) fn vote(wal: &Wal) -> Option<Vote> {
    wal.vote().map(|vote| match vote.committed {
        true => Vote::new_committed(vote.term, vote.node_id),
        false => Vote::new(vote.term, vote.node_id),
    })
}

/// Purges a log that is shorter than the applied state, but ends in a later term.
///
/// A crash can fall between the install of a snapshot and the purge of the log that it replaces. At start openraft makes up for
/// that, but it compares terms first, and would keep such a log.
pub(crate) async fn purge_superseded(wal: &Wal, applied: Option<Position>) -> io::Result<()> {
    match applied.zip(wal.last()) {
        Some((Position { term, index }, last)) if last.index < index && last.term > term => {
            wal.purge(wal::Position { term, index }).await
        }
        _ => Ok(()),
    }
}

fn to_wal(entry: Entry) -> io::Result<wal::Entry> {
    let wal::Position { term, index } = position(entry.log_id);
    let (kind, data) = encode_payload(&entry.payload)?;
    Ok(wal::Entry { term, index, kind, data })
}

fn from_wal(entry: wal::Entry) -> io::Result<Entry> {
    Ok(Entry { log_id: log_id(entry.position()), payload: decode_payload(entry.kind, entry.data)? })
}

/// The bytes of a payload, the same on disk and between members.
pub(super) fn encode_payload(payload: &EntryPayload) -> io::Result<(EntryKind, Bytes)> {
    Ok(match payload {
        EntryPayload::Blank => (EntryKind::Blank, Bytes::new()),
        EntryPayload::Normal(command) => (EntryKind::Command, command.0.clone()),
        EntryPayload::Membership(membership) => (EntryKind::Membership, serde_json::to_vec(membership)?.into()),
    })
}

pub(crate) fn decode_payload(kind: EntryKind, data: Bytes) -> io::Result<EntryPayload> {
    Ok(match kind {
        EntryKind::Blank => EntryPayload::Blank,
        EntryKind::Command => EntryPayload::Normal(Payload(data)),
        EntryKind::Membership => EntryPayload::Membership(serde_json::from_slice(&data)?),
    })
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(before) => before + 1,
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(last) => last + 1,
        Bound::Excluded(to) => *to,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl RaftLogReader<Types> for LogStorage {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (from, to) = bounds(&range);
        let mut entries = self.read(from, to).await?;
        while let Some(next) = entries.last().map(|last| last.log_id.index + 1).filter(|next| *next < to) {
            let part = self.read(next, to).await?;
            if part.is_empty() {
                break;
            }
            entries.extend(part);
        }
        Ok(entries)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(vote(&self.wal))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end).await
    }
}

impl RaftLogStorage<Types> for LogStorage {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        Ok(LogState { last_purged_log_id: self.wal.purged().map(log_id), last_log_id: self.wal.last().map(log_id) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote =
            wal::Vote { term: vote.leader_id.term, node_id: vote.leader_id.voted_for, committed: vote.committed };
        self.wal.save_vote(vote).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.wal.save_committed(committed.map(position));
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        // A commit position may be written in the same flush as its entry, never ahead of it, but the log may have been
        // replaced by a snapshot since.
        Ok(self.wal.committed().map(log_id).filter(|committed| Some(*committed) <= self.wal.last().map(log_id)))
    }

    async fn append<I>(&mut self, entries: I, done: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = convert_all(entries, to_wal)?;
        self.wal.append(entries, Box::new(move |result| done.io_completed(result))).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.wal.truncate_after(last.map(position)).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.wal.purge(position(upto)).await
    }
}

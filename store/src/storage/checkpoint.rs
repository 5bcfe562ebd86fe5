//! Checkpoints: the state on disk, slightly behind the log.
//!
//! A checkpoint compares the present view with the one of the last checkpoint and writes the rows that differ: new records
//! first, then all else together with the applied position and the membership as one atomic batch, without which the
//! new records do not count. It costs `apply` nothing, and a key that changed
//! a hundred times in between one row. Restart reads it and replays the log from its position; so the log must be kept
//! from the position of the last checkpoint that `write` has confirmed.
//!
//! It is never the only copy: with a snapshot and the log it can be rebuilt, and a damaged one is set aside.
//!
//! ```text
//! m                                         meta (see rows.rs), crc32 before it
//! p, d revision u64 sub u32                 many small records, and which of them are gone (see packs.rs)
//! r revision u64 sub u32 chunk u16          a large record, in chunks of 6 KiB, crc32 before the first
//! c key                                     rows of those kinds that are about to be deleted (see sweep.rs)
//! l id u64, s id u64, a session u64 seq u64 a lease, a session, an answer, crc32 before each
//! a session u64 seq u64 chunk u16           a long answer, in chunks like a record's
//! ```
//! Builds before packs gave every record rows of its own, in chunks of 64 KiB. Those are read as they are.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
};

use bytes::{Buf, BufMut, Bytes, BytesMut};

pub use crate::error::storage::CheckpointError;
use crate::{
    config::Owner,
    env::{
        Disk,
        engine::{Changes, Engine, EngineError},
        throttle::RateLimit,
    },
    error::storage::Damage,
    mvcc::{
        index::{Item, Tree},
        revision::Record,
    },
    state_machine::{Position, State, StateMachine, View},
    storage::rows::{Collector, Meta, RECORD_FIXED, Tag, encode_answer, encode_lease, encode_record, encode_session},
};

pub use crate::env::engine::memory::Memory;

mod differences;
mod packs;
mod sweep;

use differences::Differences;
pub(crate) use differences::Outline;
use packs::{Filling, NOTE, PACK, Packs};
use sweep::{LIST, Sweep};

const META: &[u8] = b"m";
/// The most bytes of a row. A page of sled holds up to 20 rows, and one of more than 128 KiB would leave its log for a file of its
/// own: after a crash there may be one of that name already, and then nothing can be written any more.
const ROW_BYTES_MAX: usize = 6 * 1024;
/// The bytes of an answer's session and sequence.
const ANSWER_IDS: usize = 16;
/// Bytes of new records in one batch, so that a checkpoint of much takes little memory and can rest often.
const AHEAD_BATCH_BYTES: u64 = 512 * 1024;

/// Keeps a checkpoint up to date.
#[derive(Debug)]
pub struct Checkpoint {
    engine: Box<dyn Engine>,
    owner: Owner,
    /// What the rows hold.
    written: Option<Outline>,
    packs: Packs,
}

/// Opens the checkpoint in a directory, and the state it holds: an empty one if there is none. The log is to be
/// replayed from the position of its view.
pub fn open(disk: &dyn Disk, dir: &Path, owner: Owner) -> Result<(StateMachine, Checkpoint), CheckpointError> {
    // A directory that a crash left damaged can make sled panic instead of refusing it.
    let opened = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| open_engine(disk.rows(dir)?, owner)));
    opened.unwrap_or_else(|_| Err(EngineError("sled cannot read its own files".to_owned()).into()))
}

/// The same in memory, for simulations: clones of `rows` are the directory.
pub fn open_memory(rows: Memory, owner: Owner) -> Result<(StateMachine, Checkpoint), CheckpointError> {
    open_engine(Box::new(rows), owner)
}

fn open_engine(mut engine: Box<dyn Engine>, owner: Owner) -> Result<(StateMachine, Checkpoint), CheckpointError> {
    let (written, packs) = read(&mut *engine, owner)?;
    let is_written = written.is_some();
    let machine = StateMachine::with_state(written.unwrap_or_default());
    let written = is_written.then(|| Outline::of(&machine.view()));
    Ok((machine, Checkpoint { engine, owner, written, packs }))
}

/// Moves a damaged checkpoint's directory out of the way, and returns where it is now.
pub fn set_aside(disk: &dyn Disk, dir: &Path) -> io::Result<PathBuf> {
    let aside = dir.with_extension("damaged");
    disk.remove_folder(&aside)?;
    disk.rename(dir, &aside)?;
    Ok(aside)
}

impl Checkpoint {
    /// The position that is safely on disk: the log before it is not needed for a restart.
    pub fn position(&self) -> Option<Position> {
        self.written.as_ref().and_then(|written| written.state.position)
    }

    /// The same checkpoint in a directory that has another name now. `reopen` is called with its files closed.
    pub(crate) fn moved(
        self,
        reopen: impl FnOnce() -> Result<Box<dyn Engine>, EngineError>,
    ) -> Result<Self, CheckpointError> {
        let Self { engine, owner, written, packs } = self;
        drop(engine);
        Ok(Self { engine: reopen()?, owner, written, packs })
    }

    /// Checks that a restart would find the same rows. Only reopening shows that: sled has a cache, and silently drops whatever
    /// follows damage in its log. After an error the checkpoint must be given up.
    pub(crate) fn verify(
        &mut self,
        rate_limit: &mut RateLimit<'_>,
        disk: &dyn Disk,
        dir: &Path,
    ) -> Result<(), CheckpointError> {
        let mut checksum = |engine: &dyn Engine| {
            let mut hasher = crc32fast::Hasher::new();
            let scanned = engine.scan(&mut |key, value| {
                hasher.update(key);
                hasher.update(value);
                rate_limit.step();
                true
            });
            scanned.map(|()| hasher.finalize())
        };
        self.engine.sync()?;
        let expected = checksum(&*self.engine)?;
        // This closes the files. Opening reports those that cannot be read.
        self.engine = Box::new(Memory::default());
        disk.list(dir).iter().flatten().for_each(|file| drop(super::verify::evict(disk, file)));
        self.engine = disk.rows(dir)?;
        if checksum(&*self.engine)? == expected { Ok(()) } else { Err(Damage::new("rows have changed").into()) }
    }

    /// Bytes that the rows take on the disk.
    pub(crate) fn size_on_disk(&self) -> u64 {
        self.engine.size_on_disk()
    }

    /// Lets go of the state that the rows hold: it was replaced, and the next `write` writes everything.
    pub(crate) fn forget(&mut self) {
        self.written = None;
    }

    /// Brings the rows up to the view, and returns after they are durable. Blocks; at most one runs at a time.
    ///
    /// After a snapshot has replaced the state, everything is written again, and a crash on the way leaves no
    /// checkpoint: the snapshot's file must be there until this returns.
    pub fn write(&mut self, view: &View) -> Result<(), CheckpointError> {
        self.write_at(&mut RateLimit::unlimited(), &Outline::of(view))
    }

    /// [`Self::write`], with a rate limit.
    pub(crate) fn write_at(
        &mut self,
        rate_limit: &mut RateLimit<'_>,
        outline: &Outline,
    ) -> Result<(), CheckpointError> {
        let (state, empty) = (&outline.state, Outline::default());
        let before = match self.written.as_ref().filter(|written| written.state.lineage == state.lineage) {
            // Overtaken while it waited for its turn.
            Some(written) if written.state.position > state.position => return Ok(()),
            Some(written) => written,
            None => {
                self.engine.write(vec![(META.to_vec(), None)])?;
                self.engine.clear()?;
                self.engine.sync()?;
                self.packs.clear();
                &empty
            }
        };
        // New records first: without the meta that follows they do not count.
        let Differences { new, gone } = Differences::between(before, outline, rate_limit);
        let ahead = Ahead { engine: &mut *self.engine, packs: &mut self.packs, changes: Changes::new(), bytes: 0 };
        ahead.put_all(new.into_iter().map(|(_, record)| record), rate_limit)?;
        let mut changes = Changes::new();
        for record in gone {
            if !self.packs.remove(record) {
                delete_record(&mut changes, record);
            }
            rate_limit.small_step();
        }
        self.packs.note(&mut changes);
        let sweep = Sweep::put_off(&mut changes);
        other_changes(&before.state, state, &mut changes);
        changes.push((META.to_vec(), Some(sealed(&Meta::of(state, self.owner).encode()))));
        self.engine.write(changes)?;
        self.engine.sync()?;
        rate_limit.step();
        self.written = Some(outline.clone());
        sweep.run(&mut *self.engine, rate_limit)?;
        self.packs.tidy(&mut *self.engine, rate_limit)
    }
}

/// Records that are written before the batch that makes them count, some at a time.
struct Ahead<'a> {
    engine: &'a mut dyn Engine,
    packs: &'a mut Packs,
    changes: Changes,
    bytes: u64,
}

impl Ahead<'_> {
    /// Writes records, which are in the order of their revisions.
    fn put_all<'r>(
        mut self,
        records: impl Iterator<Item = &'r Record>,
        rate_limit: &mut RateLimit<'_>,
    ) -> Result<(), EngineError> {
        let mut filling = Filling::default();
        for record in records {
            if !filling.goes_on_with(record) {
                self.packs.close(&mut filling, &mut self.changes);
            }
            if Filling::takes(record) {
                filling.push(record);
            } else {
                put_record(&mut self.changes, record);
            }
            self.bytes += record.size();
            if self.bytes >= AHEAD_BATCH_BYTES {
                self.flush()?;
                rate_limit.step();
            }
        }
        self.packs.close(&mut filling, &mut self.changes);
        self.flush()
    }

    fn flush(&mut self) -> Result<(), EngineError> {
        self.bytes = 0;
        self.engine.write_loosely(std::mem::take(&mut self.changes))
    }
}

fn other_changes(before: &State, after: &State, changes: &mut Changes) {
    let (old, new) = (&before.sessions, &after.sessions);
    diff_rows(changes, before.leases.granted(), after.leases.granted(), Tag::Lease, encode_lease);
    diff_rows(changes, &old.sessions, &new.sessions, Tag::Session, encode_session);
    diff_rows(changes, &old.answers, &new.answers, Tag::Answer, encode_answer);
}

/// Leases, sessions and answers begin with their ids, which make the row's key.
fn diff_rows<T: Item>(
    changes: &mut Changes,
    before: &Tree<T>,
    after: &Tree<T>,
    tag: Tag,
    encode: impl Fn(&mut Vec<u8>, &T),
) {
    let rows = |item: &T| {
        let mut row = Vec::new();
        encode(&mut row, item);
        let ids = if tag == Tag::Answer { ANSWER_IDS } else { 8 };
        let (key, row) = ([&[tag.byte()], &row[..ids]].concat(), sealed(&row));
        if row.len() <= ROW_BYTES_MAX {
            return vec![(key, Some(row))];
        }
        // Numbers for 384 MiB: three times what an answer may hold.
        let chunks = (0..=u16::MAX).zip(row.chunks(ROW_BYTES_MAX));
        let chunks = chunks.map(|(n, chunk)| ([&key[..], &n.to_be_bytes()].concat(), Some(chunk.to_vec())));
        // Older builds have kept it in one row, which goes with it.
        chunks.chain([(key.clone(), None)]).collect()
    };
    before.diff(after, |old, new| {
        changes.extend(old.into_iter().flat_map(rows).map(|(key, _)| (key, None)));
        changes.extend(new.into_iter().flat_map(rows));
    });
}

fn sealed(row: &[u8]) -> Vec<u8> {
    let mut sealed = Vec::with_capacity(row.len() + 4);
    sealed.put_u32(crc32fast::hash(row));
    sealed.extend_from_slice(row);
    sealed
}

fn record_key(record: &Record, chunk: usize) -> Vec<u8> {
    let mut key = vec![Tag::Record.byte()];
    key.put_i64(record.kv.mod_revision);
    key.put_u32(record.sub);
    key.put_u16(u16::try_from(chunk).unwrap_or(u16::MAX));
    key
}

fn put_record(changes: &mut Changes, record: &Record) {
    let mut row = vec![0; 4];
    encode_record(&mut row, record);
    let crc = crc32fast::hash(&row[4..]);
    row[..4].copy_from_slice(&crc.to_be_bytes());
    if row.len() <= ROW_BYTES_MAX {
        changes.push((record_key(record, 0), Some(row)));
        return;
    }
    let chunks = row.chunks(ROW_BYTES_MAX).enumerate();
    changes.extend(chunks.map(|(n, chunk)| (record_key(record, n), Some(chunk.to_vec()))));
}

fn delete_record(changes: &mut Changes, record: &Record) {
    let len = 4 + RECORD_FIXED + record.kv.key.len() + record.kv.value.len();
    changes.extend((0..len.div_ceil(ROW_BYTES_MAX)).map(|chunk| (record_key(record, chunk), None)));
}

/// The state the rows hold, or none if they are incomplete.
fn read(engine: &mut dyn Engine, owner: Owner) -> Result<(Option<State>, Packs), CheckpointError> {
    let mut reader = Reader::default();
    let mut result = Ok(());
    engine.scan(&mut |key, value| {
        result = reader.row(key, value);
        result.is_ok()
    })?;
    result?;
    reader.end_chunks()?;
    let Some(meta) = reader.meta else { return Ok((None, Packs::default())) };
    if meta.owner != owner {
        return Err(CheckpointError::Foreign { found: meta.owner });
    }
    reader.packs.check()?;
    let state = reader.collector.finish(meta)?;
    // Newer records would count with the next checkpoint, which may not hold them any more.
    // sled keeps every page of a batch in memory. The lists come first, and have to outlast the rows that they name.
    reader.left.rchunks(sweep::ROWS_MAX).try_for_each(|rows| engine.write(rows.to_vec()))?;
    Ok((Some(state), reader.packs))
}

#[derive(Default)]
struct Reader {
    /// Its key comes before those of the records.
    meta: Option<Meta>,
    collector: Collector,
    packs: Packs,
    /// The key of the record or answer under way without its chunk number, and its chunks so far.
    key: Vec<u8>,
    record: BytesMut,
    /// The keys of rows that were about to be deleted.
    listed: BTreeSet<Bytes>,
    /// What a crash has left: those rows and their lists, and records that are newer than the checkpoint.
    left: Changes,
}

impl Reader {
    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), Damage> {
        if key == META {
            self.meta = Some(Meta::decode(opened(Bytes::copy_from_slice(value))?)?);
            return Ok(());
        }
        let Some(&tag) = key.first() else { return Err(Damage::new("a row without a key")) };
        let row = || opened(Bytes::copy_from_slice(value));
        if tag == LIST {
            self.listed.extend(sweep::keys(row()?)?);
        }
        if tag == LIST || self.listed.contains(key) {
            self.left.push((key.to_vec(), None));
            return Ok(());
        }
        if tag == NOTE {
            return self.packs.read_note(key, row()?);
        }
        if tag == Tag::Answer.byte() && key.len() > 1 + ANSWER_IDS {
            return self.chunk(key, value);
        }
        if tag != PACK && tag != Tag::Record.byte() {
            return self.collector.add(tag, row()?);
        }
        let revision = (&key[1..]).try_get_i64()?;
        if self.meta.as_ref().is_none_or(|meta| revision > meta.revision) {
            self.left.push((key.to_vec(), None));
            return Ok(());
        }
        if tag == PACK {
            let mut records = self.packs.read_pack(key, row()?)?.into_iter();
            return records.try_for_each(|record| self.collector.add(Tag::Record.byte(), record));
        }
        self.chunk(key, value)
    }

    fn chunk(&mut self, key: &[u8], value: &[u8]) -> Result<(), Damage> {
        let owner = key.split_last_chunk::<2>().map(|(owner, _)| owner).unwrap_or_default();
        if owner != self.key {
            self.end_chunks()?;
            self.key = owner.to_vec();
        }
        self.record.extend_from_slice(value);
        Ok(())
    }

    fn end_chunks(&mut self) -> Result<(), Damage> {
        if self.record.is_empty() {
            return Ok(());
        }
        let row = opened(self.record.split().freeze())?;
        self.collector.add(self.key.first().copied().unwrap_or_default(), row)
    }
}

fn opened(mut row: Bytes) -> Result<Bytes, Damage> {
    let crc = row.try_get_u32()?;
    if crc32fast::hash(&row) == crc { Ok(row) } else { Err(Damage::new("a checksum does not match")) }
}

//! Compaction of old revisions.
//!
//! A compaction takes effect at once: reads and watches below its revision are refused. The old versions go away a few
//! at a time, with the commands that follow, so no command pays for a long history. What goes with which command
//! depends on the log alone, so all members hold the same records after the same entry.

use std::{hint::black_box, sync::Arc};

use crate::{
    error::Error,
    mvcc::{
        Mvcc,
        index::Item as _,
        revision::{Batch, Event, Record},
    },
};

/// Events forgotten with one command, about 100 µs of work: a history of a million is gone after 16 000 commands.
const EVENTS_PER_COMMAND: usize = 64;

impl Mvcc {
    /// Refuses all reads below the revision from now on.
    pub(crate) fn compact(&mut self, revision: i64) -> Result<(), Error> {
        if revision <= self.compacted {
            return Err(Error::Compacted { compact_revision: self.compacted });
        }
        if revision > self.revision {
            return Err(Error::FutureRevision);
        }
        self.compacted = revision;
        self.scrubbed = (0, 0);
        Ok(())
    }

    /// How many batches of the log hold something that no read can reach any more, at most.
    pub(crate) fn leftover(&self) -> usize {
        self.log.rank((self.compacted, u32::MAX), true).saturating_sub(self.log.rank(self.scrubbed, false))
    }

    /// Drops some of what no read can reach any more.
    pub(crate) fn scrub(&mut self) {
        if self.scrubbed.0 <= self.compacted {
            self.prefetch_scrubbed();
        }
        let mut done = 0;
        while done < EVENTS_PER_COMMAND && self.scrubbed.0 <= self.compacted {
            let next = self.log.at_or_after(self.scrubbed).filter(|batch| batch.revision <= self.compacted).cloned();
            let Some(batch) = next else {
                self.scrubbed = (self.compacted + 1, 0);
                return;
            };
            self.scrubbed = (batch.revision, batch.part + 1);
            done += self.scrub_batch(&batch);
        }
    }

    /// What is dropped is old and in no cache: fetched side by side, it is waited for once.
    fn prefetch_scrubbed(&self) {
        let batches = self.log.iter_from(self.scrubbed).take_while(|batch| batch.revision <= self.compacted);
        let events = batches.flat_map(|batch| batch.events.iter()).take(EVENTS_PER_COMMAND);
        let records: Vec<&Record> = events.filter_map(|event| event.previous.as_deref()).collect();
        for Record { kv, .. } in &records {
            black_box([kv.key.first(), kv.value.first(), kv.value.last()].map(Option::<&u8>::copied));
        }
        self.past.prefetch(records.iter().map(|record| record.place()));
    }

    /// Returns how much that counts. It must be the same on a member that was restored from a snapshot in between.
    fn scrub_batch(&mut self, batch: &Batch) -> usize {
        let is_over = batch.revision < self.compacted;
        if is_over {
            self.log.remove(batch.key());
        } else if batch.events.iter().any(|event| event.previous.is_some()) {
            // A watch may still start at the compacted revision itself, but without the values before it.
            let bare = batch.events.iter().map(|e| Event { record: Arc::clone(&e.record), previous: None });
            self.log.insert(Batch { events: bare.collect(), ..*batch });
        } else {
            return 0;
        }
        let mut dropped = 0;
        for event in &*batch.events {
            dropped += event.previous.as_ref().map_or(0, |previous| self.drop_past(previous));
            if event.record.tombstone && is_over {
                dropped += self.drop_past(&event.record);
            }
        }
        match batch.events.last() {
            // Not the number of events: one whose record the same revision replaced may be missing in a restored state.
            Some(last) if batch.part == 0 => last.record.sub as usize + 1,
            // Of a revision that is gone in part, what is still live makes batches again in a restored state. Nothing is dropped
            // with those, so they count for nothing.
            _ => dropped,
        }
    }

    fn drop_past(&mut self, record: &Record) -> usize {
        let gone = self.past.remove(record.place());
        gone.map_or(0, |gone| {
            self.forget(&gone.0);
            1
        })
    }
}

//! Deletes obsolete rows after a checkpoint.
//!
//! sled takes the changes of a batch in any order, and reads a page of twenty rows to delete one. With thousands in one batch each page
//! is read twenty times, for seconds on end. So the batch holds only lists of them; then each list goes together with its rows, which
//! are neighbours. A row on a list does not count.
//!
//! ```text
//! c key of the first row    for each row length u8 and key, crc32 before all
//! ```

use bytes::{Buf, BufMut, Bytes};

use super::sealed;
use crate::{
    env::{
        engine::{Changes, Engine, EngineError},
        throttle::RateLimit,
    },
    error::storage::Damage,
};

/// Lists are read before all rows that they may name: notes, packs and records.
pub(super) const LIST: u8 = b'c';
/// Rows on one list.
pub(super) const ROWS_MAX: usize = 128;

/// The batches that follow a checkpoint.
#[must_use]
pub(super) struct Sweep(Vec<Changes>);

impl Sweep {
    /// Puts lists in the place of the deletions.
    pub(super) fn put_off(changes: &mut Changes) -> Self {
        let mut deletions: Changes = changes.extract_if(.., |(_, value)| value.is_none()).collect();
        deletions.sort_unstable();
        let batches = deletions.chunks(ROWS_MAX).map(|rows| {
            let (name, mut list) = ([&[LIST], &*rows[0].0].concat(), Vec::new());
            for (key, _) in rows {
                list.put_uint(key.len() as u64, 1);
                list.put_slice(key);
            }
            changes.push((name.clone(), Some(sealed(&list))));
            [rows, &[(name, None)]].concat()
        });
        Self(batches.collect())
    }

    /// Deletes rows and lists.
    pub(super) fn run(self, engine: &mut dyn Engine, rate_limit: &mut RateLimit<'_>) -> Result<(), EngineError> {
        for batch in self.0 {
            engine.write(batch)?;
            rate_limit.step();
        }
        Ok(())
    }
}

/// The keys on a list.
pub(super) fn keys(mut list: Bytes) -> Result<Vec<Bytes>, Damage> {
    let mut keys = Vec::new();
    while let Ok(length) = list.try_get_u8().map(usize::from) {
        if length > list.len() {
            return Err(Damage::new("a list of rows is truncated"));
        }
        keys.push(list.split_to(length));
    }
    Ok(keys)
}

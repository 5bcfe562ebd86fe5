//! The invariants of every store run, one per file.

mod acknowledged_writes;
mod agreement;
mod exactly_once;
mod linearizability;
mod reads;
mod real_time;
mod watches;

use std::collections::BTreeMap;

use crate::{history::Operation, truth::Story, watcher::Heard};

/// All that was seen of a run.
#[derive(Debug)]
pub(crate) struct Evidence {
    pub(crate) operations: Vec<Operation>,
    pub(crate) story: Story,
    pub(crate) contradictions: Vec<String>,
    /// By watcher.
    pub(crate) heard: Vec<Vec<Heard>>,
    /// In the end: of each member, its revision and the hash of its state.
    pub(crate) hashes: BTreeMap<u64, (i64, u32)>,
    /// Who was seen to lead, by term.
    pub(crate) leaders: BTreeMap<u64, Vec<u64>>,
}

/// An invariant: its name, and what breaks it.
pub(crate) type Invariant = (&'static str, fn(&Evidence) -> Result<(), String>);

/// All of them.
pub(crate) const ALL: &[Invariant] = &[
    ("acknowledged writes are there", acknowledged_writes::check),
    ("an operation takes effect once or not at all", exactly_once::check),
    ("members tell one story", agreement::check),
    ("reads show one moment", reads::check),
    ("time goes forward", real_time::check),
    ("each key is linearizable", linearizability::check),
    ("watches are ordered, unique, complete and honest", watches::check),
];

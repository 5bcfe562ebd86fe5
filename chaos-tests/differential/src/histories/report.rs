//! Groups and counts the failures of a run.

use std::{collections::BTreeMap, fmt};

use super::difference::{Failure, Verdict};

/// The result of a run.
#[derive(Debug, Default)]
pub struct Report {
    histories: usize,
    steps: usize,
    /// In how many histories each entry of `known.yaml` applied.
    known: BTreeMap<&'static str, usize>,
    confirmed: Groups,
    /// The failures that were gone when their history was played again.
    transient: Groups,
}

/// The failures by their signature.
#[derive(Debug, Default)]
struct Groups(BTreeMap<String, Group>);

#[derive(Debug)]
struct Group {
    count: usize,
    smallest: Failure,
}

impl Groups {
    fn add(&mut self, failure: Failure) {
        let group = self.0.entry(failure.signature()).or_insert_with(|| Group { count: 0, smallest: failure.clone() });
        group.count += 1;
        if failure.size() < group.smallest.size() {
            group.smallest = failure;
        }
    }

    fn count(&self) -> usize {
        self.0.values().map(|group| group.count).sum()
    }
}

impl Report {
    /// Whether every difference that remained has a reason in `known.yaml`.
    pub fn has_passed(&self) -> bool {
        self.confirmed.0.is_empty()
    }

    pub(super) fn count(&mut self, verdict: &Verdict) {
        self.histories += 1;
        self.steps += verdict.steps;
        for reason in &verdict.known {
            *self.known.entry(reason).or_default() += 1;
        }
    }

    pub(super) fn add_confirmed(&mut self, failure: Failure) {
        self.confirmed.add(failure);
    }

    pub(super) fn add_transient(&mut self, failure: Failure) {
        self.transient.add(failure);
    }

    /// The failure that is printed for each group.
    pub(super) fn examples(&mut self) -> Vec<&mut Failure> {
        self.confirmed.0.values_mut().map(|group| &mut group.smallest).collect()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (groups, note) in [(&self.transient, "not every time, "), (&self.confirmed, "")] {
            for (signature, group) in &groups.0 {
                writeln!(formatter, "{:5} × {note}{signature}\n{}\n", group.count, group.smallest)?;
            }
        }
        for (reason, count) in &self.known {
            writeln!(formatter, "{count:5} × known: {reason}")?;
        }

        let Self { histories, steps, .. } = self;
        let transient = self.transient.count();
        writeln!(formatter, "{histories} histories with {steps} steps. {transient} differed, but not every time.")?;
        if self.has_passed() {
            return write!(formatter, "PASSED");
        }
        let kinds = self.confirmed.0.len();
        write!(
            formatter,
            "FAILED: {} differ, in {kinds} ways. See chaos-tests/differential/README.md",
            self.confirmed.count()
        )
    }
}

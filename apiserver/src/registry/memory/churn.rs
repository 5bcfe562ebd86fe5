//! How quickly versions become history: in the whole cluster, and through each writer of this master.
//!
//! Both are sums that decay over [`WINDOW`]. A writer may hold as much as the cluster's sum leaves of the history's share. One
//! writer alone thus gets half of it, several get less each, and the share lasts for at least the window.

use std::{collections::BTreeMap, time::Duration};

const WINDOW: Duration = Duration::from_secs(30);
/// A writer with no more than this part of the share is never throttled, whatever the others do.
const GUARANTEED_FRACTION: u64 = 8;
/// A writer with less is forgotten.
const NEGLIGIBLE_BYTES: u64 = 256;

#[derive(Default)]
pub(super) struct Churn {
    cluster: u64,
    writers: BTreeMap<u64, Writer>,
}

struct Writer {
    description: String,
    bytes: u64,
    /// The part of `bytes` that was within the limit when a write was last admitted.
    admitted: u64,
    /// For how much longer its last refusal is reported.
    throttled_for: Duration,
}

impl Churn {
    /// Counts what the replica shows to be replaced.
    pub(super) fn add(&mut self, bytes: u64) {
        self.cluster += bytes;
    }

    pub(super) fn charge(&mut self, writer: u64, bytes: u64, describe: impl FnOnce() -> String) {
        let new = || Writer { description: describe(), bytes: 0, admitted: 0, throttled_for: Duration::ZERO };
        self.writers.entry(writer).or_insert_with(new).bytes += bytes;
    }

    pub(super) fn age(&mut self, passed: Duration) {
        let decayed = |bytes: u64| {
            u64::try_from(u128::from(bytes) * WINDOW.as_micros() / (WINDOW + passed).as_micros()).unwrap_or(bytes)
        };
        self.cluster = decayed(self.cluster);
        self.writers.retain(|_, writer| {
            writer.bytes = decayed(writer.bytes);
            writer.admitted = decayed(writer.admitted);
            writer.throttled_for = writer.throttled_for.saturating_sub(passed);
            writer.bytes >= NEGLIGIBLE_BYTES
        });
    }

    /// The writer's bytes a second, if they are too many for a history of `share` bytes.
    pub(super) fn excessive_rate(&mut self, writer: u64, share: u64) -> Option<u64> {
        let writer = self.writers.get_mut(&writer)?;
        // The replica is looked at only now and then, and shows no write that lost a conflict.
        let free = share.saturating_sub(self.cluster.max(writer.bytes));
        let guaranteed = share / GUARANTEED_FRACTION;
        if free <= guaranteed {
            // A writer whose limit has dropped goes on at the guaranteed rate, instead of waiting for its sum to decay. What
            // came after its last admission still counts, because deletions are charged and never refused.
            let forgiven = writer.admitted.saturating_sub(guaranteed);
            writer.admitted -= forgiven;
            writer.bytes -= forgiven;
        }
        if writer.bytes <= free.max(guaranteed) {
            writer.admitted = writer.bytes;
            return None;
        }
        writer.throttled_for = WINDOW;
        Some(writer.bytes / WINDOW.as_secs())
    }

    /// The writers that were refused lately, with their sums.
    pub(super) fn throttled(&self) -> impl Iterator<Item = (&str, u64)> {
        let throttled = self.writers.values().filter(|writer| !writer.throttled_for.is_zero());
        throttled.map(|writer| (writer.description.as_str(), writer.bytes))
    }

    /// Each writer with its bytes a second.
    pub(super) fn rates(&self) -> impl Iterator<Item = (&str, u64)> {
        self.writers.values().map(|writer| (writer.description.as_str(), writer.bytes / WINDOW.as_secs()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARE: u64 = 24 << 20;

    fn replace(churn: &mut Churn, bytes: u64) {
        churn.charge(0, bytes, String::new);
        churn.add(bytes);
    }

    fn seconds_until_admitted(churn: &mut Churn) -> u64 {
        let mut seconds = 0;
        while churn.excessive_rate(0, SHARE).is_some() {
            churn.age(Duration::from_secs(1));
            seconds += 1;
        }
        seconds
    }

    #[test]
    fn a_busy_writer_waits_briefly_however_much_others_delete() {
        for mebibytes in 0..100 {
            let mut churn = Churn::default();
            while churn.excessive_rate(0, SHARE).is_none() {
                replace(&mut churn, 50_000);
            }
            churn.add(mebibytes << 20);
            let seconds = seconds_until_admitted(&mut churn);
            assert!(seconds <= 10, "{seconds} s after {mebibytes} MiB");
        }
    }

    #[test]
    fn a_writer_waits_for_all_of_its_own_deletions() {
        let mut churn = Churn::default();
        (0..200).for_each(|_| replace(&mut churn, SHARE / 100));
        assert!(seconds_until_admitted(&mut churn) > WINDOW.as_secs());
    }

    #[test]
    fn greedy_writers_leave_a_window_of_history_and_never_stop_a_modest_one() {
        for greedy in [1, 2, 6] {
            let (mut churn, mut replaced) = (Churn::default(), 0);
            for _second in 0..600 {
                assert_eq!(churn.excessive_rate(0, SHARE), None);
                churn.charge(0, 50_000, String::new);
                churn.add(50_000);
                for writer in (1..=greedy).cycle().take(100) {
                    if churn.excessive_rate(writer, SHARE).is_none() {
                        churn.charge(writer, 100_000, String::new);
                        churn.add(100_000);
                        replaced += 100_000;
                    }
                }
                churn.age(Duration::from_secs(1));
            }
            let in_a_window = replaced * WINDOW.as_secs() / 600;
            assert!((SHARE / 3..SHARE).contains(&in_a_window), "{greedy} writers: {in_a_window}");
            (0..20).for_each(|_| churn.age(WINDOW));
            assert_eq!(churn.rates().count(), 0);
        }
    }
}

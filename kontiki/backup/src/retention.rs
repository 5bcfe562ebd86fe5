//! Which backups are kept. The rules count backups and days that have one, so a pause or a wrong clock never expires them all.

use std::{cmp::Reverse, collections::BTreeSet};

use jiff::Timestamp;

use crate::name::Entry;

const DAY_SECONDS: i64 = 24 * 3600;

/// What `--backup-keep` and `--backup-keep-daily` say.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// This many of the newest backups are kept; 0 keeps all.
    pub newest: usize,
    /// So is the last backup of each of this many days, in UTC.
    pub daily: usize,
}

/// Sorts by worth. A backup from after `now` was made under a clock that was wrong, and is older than its name says.
pub fn newest_first(entries: &mut [Entry], now: Timestamp) {
    entries.sort_by_key(|entry| (entry.name.time > now, Reverse(entry.name.clone())));
}

impl Retention {
    /// The backups to delete. The oldest of the others go too while all take more than `bytes_max`, but never the newest.
    ///
    /// Backups from after `now` are counted apart from the others: if it is `now` that is wrong, they are the newest.
    pub fn expired(self, mut entries: Vec<Entry>, now: Timestamp, bytes_max: u64) -> Vec<Entry> {
        newest_first(&mut entries, now);
        let first_ahead = entries.partition_point(|entry| entry.name.time <= now);
        let (mut days, mut bytes, mut expired) = (BTreeSet::new(), 0_u64, Vec::new());
        for (index, entry) in entries.into_iter().enumerate() {
            let rank = index.checked_sub(first_ahead).unwrap_or(index);
            if rank == 0 {
                days.clear();
            }
            let is_daily = days.len() < self.daily && days.insert(entry.name.time.as_second().div_euclid(DAY_SECONDS));
            let is_wanted = is_daily || self.newest == 0 || rank < self.newest;
            if is_wanted {
                bytes = bytes.saturating_add(entry.bytes);
            }
            if rank > 0 && (!is_wanted || bytes > bytes_max) {
                expired.push(entry);
            }
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::Name;

    /// The hours of the backups that are left after one of 10 bytes was made at each of these.
    fn after(hours: impl IntoIterator<Item = i64>, newest: usize, daily: usize, bytes_max: u64) -> Vec<i64> {
        let mut entries = Vec::new();
        for now in hours.into_iter().map(|hour| Timestamp::from_second(hour * 3600).unwrap()) {
            entries.push(Entry { name: Name::new(now, 1, "m1"), bytes: 10 });
            let expired = Retention { newest, daily }.expired(entries.clone(), now, bytes_max);
            entries.retain(|entry| !expired.contains(entry));
        }
        entries.iter().map(|entry| entry.name.time.as_second() / 3600).collect()
    }

    #[test]
    fn the_newest_and_the_last_of_each_day_are_kept() {
        assert_eq!(after(0..100, 2, 3, u64::MAX), [71, 95, 98, 99]);
        assert_eq!(after(0..100, 2, 0, u64::MAX), [98, 99]);
        assert_eq!(after(0..100, 0, 3, u64::MAX).len(), 100);
    }

    #[test]
    fn a_pause_or_a_wrong_clock_expires_no_more_than_usual() {
        assert_eq!(after([0, 24, 48, 9000], 1, 3, u64::MAX), [24, 48, 9000]);
        assert_eq!(after([9000, 10, 11], 2, 0, u64::MAX), [9000, 10, 11]);
        assert_eq!(after([9000, 9024, 1, 2, 3], 1, 3, u64::MAX), [9000, 9024, 3]);
    }

    #[test]
    fn a_clock_that_is_set_back_expires_none_of_the_newest() {
        assert_eq!(after((0..100).chain([72]), 3, 3, u64::MAX), [71, 95, 97, 98, 99, 72]);
        assert_eq!(after([98, 99, 1, 2, 3], 2, 0, u64::MAX), [98, 99, 2, 3]);
        assert_eq!(after([98, 99, 1], 2, 0, 0), [99, 1]);
    }

    #[test]
    fn the_oldest_make_room_and_the_newest_always_stays() {
        assert_eq!(after(0..100, 24, 14, 35), [97, 98, 99]);
        assert_eq!(after(0..100, 24, 14, 0), [99]);
    }
}

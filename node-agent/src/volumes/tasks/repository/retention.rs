//! Which of a repository's snapshots a backup lists, and which it deletes.
//!
//! Only the good backups of the same claim and cluster count, so neither failures nor another cluster can displace one.
//! Nor does a default backup displace one that was asked for.

use std::collections::BTreeSet;

use kontiki_api::node_storage::BackupTask;
use kontiki_api::repository::Session;
use kontiki_api::snapshot::{DAMAGED, DEFAULT, Snapshot};

const DAY_SECONDS: i64 = 24 * 3600;

/// Whether it is of the task's claim, and of this cluster or one that it has succeeded. 0.2.0 has recorded no cluster.
pub(super) fn is_own(snapshot: &Snapshot, task: &BackupTask, session: &Session) -> bool {
    let is_ours = |cluster: &str| cluster == session.cluster || session.predecessors.iter().any(|it| it == cluster);
    snapshot.hostname == task.claim_uid && snapshot.cluster().is_none_or(is_ours)
}

/// The places that newer backups have taken.
#[derive(Default)]
struct Places {
    newest: u32,
    days: BTreeSet<i64>,
}

impl Places {
    fn has_room(&self, day: i64, task: &BackupTask) -> bool {
        self.newest < task.keep.max(1) || (self.days.len() < task.keep_daily as usize && !self.days.contains(&day))
    }

    fn take(&mut self, day: i64) {
        self.newest += 1;
        self.days.insert(day);
    }
}

/// Splits the earlier snapshots that are [`is_own`] into the good ones that stay, of which `new` is the last, and those to delete.
/// A damaged one stays, for what can be salvaged from it, as long as it would if it were good.
pub(super) fn split(mut earlier: Vec<Snapshot>, new: Snapshot, task: &BackupTask) -> (Vec<Snapshot>, Vec<Snapshot>) {
    // One that is dated after the new one was made under a wrong clock.
    earlier.sort_by_key(|snapshot| (snapshot.time <= new.time, snapshot.time));

    let (mut kept, mut expired) = (Vec::new(), Vec::new());
    let (mut of_all, mut of_asked) = (Places::default(), Places::default());
    for snapshot in std::iter::once(new).chain(earlier.into_iter().rev()) {
        let day = snapshot.time.as_second().div_euclid(DAY_SECONDS);
        let places = if snapshot.has(DEFAULT) { &of_all } else { &of_asked };
        match (snapshot.is_good(), places.has_room(day, task)) {
            (true, true) => {
                of_all.take(day);
                if !snapshot.has(DEFAULT) {
                    of_asked.take(day);
                }
                kept.push(snapshot);
            }
            (false, true) if snapshot.has(DAMAGED) => {}
            _ => expired.push(snapshot),
        }
    }
    kept.reverse();
    (kept, expired)
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use kontiki_api::build;

    use super::*;

    /// The hours of those that are kept, and of those that are deleted.
    fn after(earlier: &[(i64, &str)], now: i64, keep: u32, keep_daily: u32) -> [Vec<i64>; 2] {
        let at = |hour: i64, tags: &str| {
            let tags = tags.split_whitespace().map(str::to_owned).collect();
            build!(Snapshot { time: Timestamp::from_second(hour * 3600).unwrap(), tags })
        };
        let earlier = earlier.iter().map(|(hour, tags)| at(*hour, tags)).collect();
        let (kept, expired) = split(earlier, at(now, "files"), &build!(BackupTask { keep, keep_daily }));
        [kept, expired].map(|all| all.iter().map(|it| it.time.as_second() / 3600).collect())
    }

    #[test]
    fn the_newest_and_the_last_of_each_day_are_kept() {
        let earlier = [1, 2, 25, 26, 97, 98, 99].map(|hour| (hour, "files"));
        assert_eq!(after(&earlier, 100, 2, 2), [vec![26, 99, 100], vec![98, 97, 25, 2, 1]]);
        assert_eq!(after(&earlier, 100, 1, 0)[0], [100]);
    }

    #[test]
    fn incomplete_and_damaged_snapshots_displace_no_backup() {
        let earlier = [(1, "files damaged"), (2, "files"), (3, "files damaged"), (4, "")];
        assert_eq!(after(&earlier, 5, 2, 0), [vec![2, 5], vec![4, 1]]);
    }

    #[test]
    fn default_backups_displace_only_each_other() {
        let default = "files default";
        let earlier = [(1, "files"), (2, "files"), (24, default), (48, default), (72, default)];
        assert_eq!(after(&earlier, 96, 2, 0), [vec![2, 72, 96], vec![48, 24, 1]]);
    }

    #[test]
    fn a_backup_from_the_future_goes_first() {
        assert_eq!(after(&[(1, "files"), (9000, "files")], 2, 2, 0), [vec![1, 2], vec![9000]]);
    }
}

//! The state of a cluster's backups, judged from its masters' records. `status`, `doctor` and the dashboard show it.

use kontiki_host::text::age;
use serde::{Deserialize, Serialize};

use crate::backup_record::{Place, Record};

/// A backup is overdue after two intervals and this, which is for a slow upload and for clocks that differ.
const SLACK_SECONDS: u64 = 600;

/// The last good backup, and what is wrong.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupReport {
    /// One line for people.
    pub summary: String,
    /// When the newest backup was made, in Unix seconds. If a master has `--backup-to`, only those that arrived there count.
    pub last_good: Option<i64>,
    /// Its age when this report was made.
    pub age_seconds: Option<u64>,
    /// Whether a master has `--backup-to`.
    pub remote: bool,
    /// Failures come first.
    pub problems: Vec<Problem>,
}

/// Something that needs an administrator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Problem {
    /// Backups are not being made; otherwise it is a warning.
    pub failing: bool,
    /// What is wrong.
    pub message: String,
    /// What to do.
    pub fix: String,
}

/// A master's record, with what else is known of it.
pub(crate) struct Reporter {
    pub(crate) name: String,
    /// The errors of a master that is down are history.
    pub(crate) responds: bool,
    pub(crate) record: Record,
}

impl BackupReport {
    /// `None` if no master has reported: they have just started.
    pub(crate) fn judge(masters: &[Reporter], key_exported: bool, now: i64) -> Option<Self> {
        masters.first()?;
        let remote = masters.iter().any(|master| master.record.remote.is_some());
        let places = masters.iter().filter_map(|master| match remote {
            true => Some((&master.name, master.record.remote.as_ref()?)),
            false => Some((&master.name, &master.record.local)),
        });
        let saved = places.filter_map(|(name, place)| Some((place.last_good.as_ref()?.time, name, &place.location)));
        // A date from a clock that was ahead must not hide how old the other backups are.
        let newest = saved.max_by_key(|saved| (saved.0 <= now.saturating_add_unsigned(SLACK_SECONDS), *saved));
        let age_seconds = newest.map(|(time, ..)| now.saturating_sub(time).try_into().unwrap_or(0));
        let mut summary = match newest.zip(age_seconds) {
            Some(((_, _, location), seconds)) if remote => {
                format!("{} old, in {location} (objects only; for volumes, see `kontiki volume list`)", age(seconds))
            }
            Some(((_, name, _), seconds)) => {
                format!("{} old, on the disk of {name} (objects only); --backup-to is not set", age(seconds))
            }
            None if remote => "none has arrived at --backup-to".to_owned(),
            None => "none".to_owned(),
        };
        let every = masters.iter().filter(|it| !remote || it.record.remote.is_some());
        let every = every.filter_map(|master| master.record.every_seconds).min();
        if every.is_none() {
            summary.push_str("; --backup-every is off");
        }
        let mut report =
            Self { summary, last_good: newest.map(|(time, ..)| time), age_seconds, remote, problems: Vec::new() };
        report.note(masters, true, |place| place.error.as_deref());
        let is_overdue = |(age, every): &(u64, u64)| *age > every.saturating_mul(2).saturating_add(SLACK_SECONDS);
        if let Some((seconds, every)) = age_seconds.zip(every).filter(is_overdue).filter(|_| report.problems.is_empty())
        {
            let message = format!("the last good backup is {} old, and one is due every {}", age(seconds), age(every));
            report.add(
                true,
                message,
                "check the quorum and the masters' clocks, then run `kontiki backup save` on a master",
            );
        }
        report.note(masters, false, |place| place.warning.as_deref());
        if remote {
            report.note_setup(masters, key_exported);
        }
        Some(report)
    }

    fn add(&mut self, failing: bool, message: String, fix: &str) {
        self.problems.push(Problem { failing, message, fix: fix.to_owned() });
    }

    /// One problem for each distinct text, with the masters that report it.
    fn note(&mut self, masters: &[Reporter], failing: bool, of: impl Fn(&Place) -> Option<&str>) {
        let mut texts: Vec<(&str, Vec<&str>)> = Vec::new();
        for Reporter { name, record, .. } in masters.iter().filter(|master| master.responds) {
            for text in [&record.local].into_iter().chain(&record.remote).filter_map(&of) {
                match texts.iter_mut().find(|(known, _)| *known == text) {
                    Some((_, names)) => names.push(name),
                    None => texts.push((text, vec![name])),
                }
            }
        }
        for (text, names) in texts {
            let (cause, fix) = text.rsplit_once("; ").unwrap_or((text, "read the master's log"));
            self.add(failing, format!("on {}: {cause}", names.join(", ")), fix);
        }
    }

    fn note_setup(&mut self, masters: &[Reporter], key_exported: bool) {
        let without = masters.iter().filter(|master| master.record.remote.is_none());
        let without: Vec<&str> = without.map(|master| master.name.as_str()).collect();
        if !without.is_empty() {
            let message = format!("--backup-to is not set on {}", without.join(", "));
            self.add(false, message, "give every master the same, so that backups go on when one is down");
        }
        if !key_exported && masters.iter().any(|it| it.record.remote.is_some() && !it.record.has_recipients) {
            let message = "nobody has saved the recovery key, and no backup opens without it".to_owned();
            self.add(
                false,
                message,
                "run `sudo kontiki backup key` on a master, and keep the output outside the cluster",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup_record::Saved;

    const OBJECTS_ONLY: &str = "(objects only; for volumes, see `kontiki volume list`)";
    const NOW: i64 = 1_000_000;

    fn place(minutes_old: Option<i64>, error: Option<&str>) -> Place {
        let saved = |minutes: i64| Saved { file: String::new(), time: NOW - 60 * minutes, bytes: 1 };
        Place {
            location: "s3://b".into(),
            last_good: minutes_old.map(saved),
            error: error.map(Into::into),
            warning: None,
        }
    }

    fn master(name: &str, local: i64, remote: Option<Place>) -> Reporter {
        let record = Record { every_seconds: Some(3600), local: place(Some(local), None), remote, ..Record::default() };
        Reporter { name: name.into(), responds: true, record }
    }

    fn judged(masters: &[Reporter], key_exported: bool) -> String {
        let report = BackupReport::judge(masters, key_exported, NOW).unwrap();
        let line = |it: &Problem| format!(" | {}{}", if it.failing { "FAILING " } else { "" }, it.message);
        report.summary.clone() + &report.problems.iter().map(line).collect::<String>()
    }

    #[test]
    fn the_newest_backup_counts_until_it_is_overdue() {
        assert!(BackupReport::judge(&[], true, NOW).is_none());
        let fresh = judged(&[master("m1", 300, None), master("m2", 5, None)], false);
        assert_eq!(fresh, "5m old, on the disk of m2 (objects only); --backup-to is not set");
        assert!(judged(&[master("m1", -5, None)], false).starts_with("0s old"));
        assert_eq!(judged(&[master("m1", -9000, None), master("m2", 5, None)], false), fresh);
        let mut old = [master("m1", 131, None)];
        assert!(judged(&old, false).ends_with("FAILING the last good backup is 2h old, and one is due every 1h"));
        old[0].record.every_seconds = None;
        assert!(judged(&old, false).ends_with("--backup-every is off"));
    }

    #[test]
    fn a_good_local_backup_does_not_hide_a_failing_bucket() {
        let failing = |name| master(name, 1, Some(place(Some(600), Some("it is gone; create it"))));
        let mut masters = [failing("m1"), failing("m2"), failing("m3")];
        masters[2].responds = false;
        assert_eq!(
            judged(&masters, true),
            format!("10h old, in s3://b {OBJECTS_ONLY} | FAILING on m1, m2: it is gone")
        );
    }

    #[test]
    fn a_master_without_the_setting_and_an_unsaved_key_are_warnings() {
        let mut masters = [master("m1", 1, Some(place(Some(1), None))), master("m2", 1, None)];
        assert!(judged(&masters, false).contains("| --backup-to is not set on m2 | nobody has saved the recovery key"));
        masters[0].record.has_recipients = true;
        assert_eq!(judged(&masters[..1], false), format!("1m old, in s3://b {OBJECTS_ONLY}"));
    }
}

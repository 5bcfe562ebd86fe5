//! The names of backup files: `2026-12-28T14-00-00Z-70aff990d766e405-m1.tar.age`. Files with other names are never touched.

use std::fmt;

use jiff::{Timestamp, civil::DateTime, tz::TimeZone};

/// How every name ends.
pub const SUFFIX: &str = ".tar.age";
const TIME: &str = "%Y-%m-%dT%H-%M-%S";

/// What the name of a backup says. Names are ordered by time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    /// When it was made, in whole seconds.
    pub time: Timestamp,
    /// The ID of its cluster.
    pub cluster_id: u64,
    /// The master that made it.
    pub master: String,
}

impl Name {
    /// The name of a backup that is made at `time`.
    pub fn new(time: Timestamp, cluster_id: u64, master: &str) -> Self {
        let time = Timestamp::from_second(time.as_second()).unwrap_or(time);
        // A file's name has at most 255 bytes.
        Self { time, cluster_id, master: master.chars().take(63).collect() }
    }

    /// `None` for any text that no backup is named.
    pub fn parse(text: &str) -> Option<Self> {
        let (time, rest) = text.strip_suffix(SUFFIX)?.split_once("Z-")?;
        let (cluster, master) = rest.split_once('-')?;
        let time = DateTime::strptime(TIME, time).ok()?.to_zoned(TimeZone::UTC).ok()?.timestamp();
        let name = Self::new(time, u64::from_str_radix(cluster, 16).ok()?, master);
        let is_host_name = master.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        (is_host_name && name.to_string() == text).then_some(name)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}Z-{:016x}-{}{SUFFIX}", self.time.strftime(TIME), self.cluster_id, self.master)
    }
}

/// A backup in some location.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// Its name.
    pub name: Name,
    /// Its size.
    pub bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_form_is_a_name() {
        let text = "2026-12-28T14-00-00Z-00000000000000ff-m-1.example.tar.age";
        let name = Name::new("2026-12-28T14:00:00.7Z".parse().unwrap(), 255, "m-1.example");
        assert_eq!((name.to_string().as_str(), Name::parse(text)), (text, Some(name)));
        for (part, other) in
            [(".age", ".age.unfinished"), ("00000000000000", ""), ("m-1", "../m"), ("2026", "old-2026")]
        {
            assert_eq!(Name::parse(&text.replace(part, other)), None, "{other}");
        }
    }
}

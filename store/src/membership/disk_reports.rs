//! Which members are low on disk space, as they report it to the leader.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

/// A report older than this says nothing.
const REPORT_LIFETIME: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
struct Report {
    low: bool,
    at: Instant,
}

/// What a member knows of its own disk, and as the leader of the others'.
#[derive(Debug, Default)]
pub(crate) struct Space {
    low: AtomicBool,
    reports: Mutex<BTreeMap<u64, Report>>,
}

impl Space {
    /// Whether this member's disk has little room.
    pub(crate) fn is_low(&self) -> bool {
        self.low.load(Ordering::Relaxed)
    }

    /// Records whether this member's disk has little room.
    pub(crate) fn set_low(&self, low: bool) {
        self.low.store(low, Ordering::Relaxed);
    }

    /// Takes a member's report.
    pub(crate) fn report(&self, member: u64, low: bool) {
        self.reports.lock().insert(member, Report { low, at: Instant::now() });
    }

    /// Whether each member's disk has little room, of those that said so lately.
    pub(crate) fn reports(&self) -> BTreeMap<u64, bool> {
        let mut reports = self.reports.lock();
        reports.retain(|_, report| report.at.elapsed() < REPORT_LIFETIME);
        reports.iter().map(|(member, report)| (*member, report.low)).collect()
    }
}

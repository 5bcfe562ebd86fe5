//! A pod worker's monotonic clock: the wall-clock time at its start plus the elapsed time.
//!
//! Grace periods, back-offs and deadlines use it, so that setting the node's clock neither delays nor hastens a kill.

use jiff::{SignedDuration, Timestamp};
use tokio::time::Instant;

/// See the module's documentation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MonotonicClock {
    began: Timestamp,
    since: Instant,
}

impl MonotonicClock {
    /// A clock that begins with this time of day.
    pub(crate) fn new(began: Timestamp) -> Self {
        Self { began, since: Instant::now() }
    }

    /// What it says now.
    pub(crate) fn now(&self) -> Timestamp {
        let passed = SignedDuration::try_from(self.since.elapsed()).unwrap_or_default();
        self.began.checked_add(passed).unwrap_or(self.began)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn it_goes_on_with_what_passes_whatever_the_time_of_day_is() {
        let clock = MonotonicClock::new(Timestamp::UNIX_EPOCH);
        tokio::time::sleep(Duration::from_secs(90)).await;
        assert_eq!(clock.now().to_string(), "1970-01-01T00:01:30Z");
    }
}

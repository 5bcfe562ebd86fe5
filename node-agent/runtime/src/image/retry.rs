//! When a request to a registry is repeated.

use std::time::Duration;

use http::{HeaderMap, HeaderName, header};
use jiff::{Timestamp, fmt::rfc2822::DateTimeParser};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{client::Failure, progress::Progress};

const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(16);

/// Whether the same request may succeed later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Retry {
    Never,
    /// No connection came about. That is repeated only once the registry has resolved the name.
    Unreachable,
    /// After this time, which is zero unless the registry has named one.
    After(Duration),
}

/// The repeats of one request.
pub(super) struct Retries<'a> {
    progress: &'a Mutex<Progress>,
    /// No pause ends later than this after `since`.
    patience: Duration,
    since: Instant,
    pause: Duration,
    has_advanced: bool,
}

impl<'a> Retries<'a> {
    pub(super) fn new(progress: &'a Mutex<Progress>, patience: Duration) -> Self {
        Self { progress, patience, since: Instant::now(), pause: PAUSE_MIN, has_advanced: false }
    }

    /// The last try has brought new bytes, so it is repeated even without any patience.
    pub(super) fn advanced(&mut self) {
        *self = Self { has_advanced: true, ..Self::new(self.progress, self.patience) };
    }

    /// Waits until the next try is due, or gives the failure back.
    pub(super) async fn pause(&mut self, failure: Failure) -> Result<(), Failure> {
        let asked = match failure.retry {
            Retry::Never => None,
            Retry::Unreachable => Some(Duration::ZERO),
            Retry::After(time) => Some(time),
        };
        let has_advanced = std::mem::take(&mut self.has_advanced);
        let is_in_time =
            |pause: &Duration| has_advanced || self.since.elapsed().saturating_add(*pause) <= self.patience;
        let Some(pause) = asked.map(|asked| asked.max(self.pause)).filter(is_in_time) else {
            self.progress.lock().retry_after = asked.unwrap_or_default();
            return Err(failure);
        };
        tracing::debug!(?pause, failure = failure.message, "a request to a registry is repeated");
        {
            let mut progress = self.progress.lock();
            progress.repeats = progress.repeats.saturating_add(1);
            progress.last_failure = Some(failure.message);
        }
        self.pause = (self.pause * 2).min(PAUSE_MAX);
        sleep(pause).await;
        Ok(())
    }

    pub(super) async fn run<T, F>(mut self, request: impl Fn() -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        loop {
            match request().await {
                Ok(value) => return Ok(value),
                Err(failure) => self.pause(failure).await?,
            }
        }
    }
}

/// `Retry-After`, in seconds or as a date. A date is compared with the registry's own clock, if the response has it.
pub(super) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name: HeaderName| headers.get(name)?.to_str().ok();
    let date = |text: &str| DateTimeParser::new().parse_timestamp(text).ok();
    let asked = text(header::RETRY_AFTER)?;
    asked.parse::<u128>().ok().map(|seconds| Duration::from_secs(seconds.try_into().unwrap_or(u64::MAX))).or_else(
        || {
            let now = text(header::DATE).and_then(date).unwrap_or_else(Timestamp::now);
            Duration::try_from(date(asked)?.duration_since(now)).ok()
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds until it gives up, the number of repeats, and the seconds that are left to the caller.
    async fn exhaust(patience: u64, retry: Retry) -> (u64, u32, u64) {
        let (progress, began) = (Mutex::default(), Instant::now());
        let request = || async { Err::<(), _>(Failure { retry, ..String::new().into() }) };
        Retries::new(&progress, Duration::from_secs(patience)).run(request).await.unwrap_err();
        let Progress { repeats, retry_after, .. } = progress.into_inner();
        (began.elapsed().as_secs(), repeats, retry_after.as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_grow_follow_the_registry_and_end_with_the_patience() {
        let after = |seconds| Retry::After(Duration::from_secs(seconds));
        assert_eq!(exhaust(120, Retry::Unreachable).await, (111, 12, 0));
        assert_eq!(exhaust(120, after(50)).await, (100, 2, 50));
        assert_eq!(exhaust(120, after(u64::MAX)).await, (0, 0, u64::MAX));
        assert_eq!(exhaust(120, Retry::Never).await, (0, 0, 0));
        assert_eq!(exhaust(0, after(0)).await, (0, 0, 0));
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let seconds = |text: &str| {
            let fields = [(header::RETRY_AFTER, text), (header::DATE, "Sun, 06 Nov 1994 08:49:37 GMT")];
            let headers = HeaderMap::from_iter(fields.map(|(name, value)| (name, value.parse().unwrap())));
            retry_after(&headers).map(|time| time.as_secs())
        };
        assert_eq!(["7", "Sun, 06 Nov 1994 08:50:00 GMT"].map(seconds), [Some(7), Some(23)]);
        assert_eq!(seconds("99999999999999999999999"), Some(u64::MAX));
        assert_eq!(["-1", "soon", "Sun, 06 Nov 1994 08:00:00 GMT"].map(seconds), [None; 3]);
    }
}

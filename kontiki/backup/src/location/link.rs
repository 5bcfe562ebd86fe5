//! What transfers need on a slow link: a limit on their bandwidth, and a timeout that runs only while nothing moves.

use std::{str::FromStr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::{Instant, error::Elapsed, sleep, timeout_at};

pub(super) const PIECE_BYTES: usize = 256 << 10;
/// Under a limit, transfers take turns with pieces of this size.
const PACED_PIECE_BYTES: usize = 32 << 10;
/// With less, a transfer that shares the limit with others would look stalled.
const BITS_A_SECOND_MIN: f64 = 100e3;
/// How much of a pause is made up for. Timers wake late, which would otherwise lower a high limit.
const CREDIT: Duration = Duration::from_millis(50);
/// Buffers hide the progress of the bytes in them. They get the time that they need at this speed.
const BUFFERED_BYTES_A_SECOND: u64 = 8 << 10;

/// A limit for each direction, such as `10Mbit`, or `off`. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Bandwidth {
    pub(super) up: Pace,
    pub(super) down: Pace,
}

impl Bandwidth {
    /// False for `off`.
    pub fn is_limited(&self) -> bool {
        self.up.is_limited()
    }
}

impl FromStr for Bandwidth {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "off" {
            return Ok(Self::default());
        }
        let lower = text.to_ascii_lowercase();
        let in_unit = |(unit, bits): (&str, f64)| Some(lower.strip_suffix(unit)?.parse::<f64>().ok()? * bits);
        let bits = [("kbit", 1e3), ("mbit", 1e6), ("gbit", 1e9)].into_iter().find_map(in_unit);
        let bits = bits.filter(|bits| bits.is_finite() && *bits >= BITS_A_SECOND_MIN);
        let bits = bits.ok_or("write the bits a second like 500kbit, 10Mbit or 1Gbit, at least 100kbit; or off")?;
        let pace = || Pace(Some((bits / 8.0, Arc::new(Mutex::new(Instant::now())))));
        Ok(Self { up: pace(), down: pace() })
    }
}

/// The bytes a second of one direction, and until when it is booked.
#[derive(Clone, Debug, Default)]
pub(super) struct Pace(Option<(f64, Arc<Mutex<Instant>>)>);

impl Pace {
    pub(super) fn is_limited(&self) -> bool {
        self.0.is_some()
    }

    /// Books these bytes, and returns how long they must wait.
    pub(super) fn book(&self, bytes: usize) -> Duration {
        let Some((rate, booked)) = &self.0 else { return Duration::ZERO };
        let (now, mut booked) = (Instant::now(), booked.lock());
        *booked = (*booked).max(now.checked_sub(CREDIT).unwrap_or(now)) + Duration::from_secs_f64(bytes as f64 / rate);
        booked.saturating_duration_since(now)
    }

    /// The same bytes in small pieces, each when it is due.
    pub(super) fn apply<E, S>(self, pieces: S) -> impl Stream<Item = Result<Bytes, E>> + use<E, S>
    where
        S: Stream<Item = Result<Bytes, E>>,
    {
        let size = if self.is_limited() { PACED_PIECE_BYTES } else { PIECE_BYTES };
        stream::unfold((Box::pin(pieces), Bytes::new(), self), move |(mut pieces, mut rest, pace)| async move {
            while rest.is_empty() {
                match pieces.next().await? {
                    Ok(next) => rest = next,
                    Err(error) => return Some((Err(error), (pieces, rest, pace))),
                }
            }
            let piece = rest.split_to(size.min(rest.len()));
            let wait = pace.book(piece.len());
            if !wait.is_zero() {
                sleep(wait).await;
            }
            Some((Ok(piece), (pieces, rest, pace)))
        })
        // `object_store` asks an empty body for a second piece.
        .fuse()
    }
}

/// Gives work up once it has reported no progress for a while.
#[derive(Clone)]
pub(super) struct Watchdog {
    patience: Duration,
    deadline: Arc<Mutex<Instant>>,
}

impl Watchdog {
    pub(super) fn new(patience: Duration) -> Self {
        Self { patience, deadline: Arc::new(Mutex::new(Instant::now() + patience)) }
    }

    /// Reports progress, after which `buffered` bytes may still be on their way.
    pub(super) fn note(&self, buffered: u64) {
        let drained = Duration::from_secs(buffered / BUFFERED_BYTES_A_SECOND);
        *self.deadline.lock() = Instant::now() + self.patience + drained;
    }

    pub(super) async fn watch<T>(&self, work: impl Future<Output = T>) -> Result<T, Elapsed> {
        let mut work = std::pin::pin!(work);
        loop {
            let deadline = *self.deadline.lock();
            match timeout_at(deadline, &mut work).await {
                Err(_) if *self.deadline.lock() > deadline => {}
                ended => return ended,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_needs_its_unit() {
        assert!(["off", "10Mbit", "1.5gbit", "100kbit"].iter().all(|text| text.parse::<Bandwidth>().is_ok()));
        for text in ["", "10", "10M", "10MB", "Mbit", "99kbit", "-1Mbit", "infMbit", "nanMbit"] {
            assert!(text.parse::<Bandwidth>().unwrap_err().contains("10Mbit"), "{text}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn transfers_share_the_limit_of_their_direction() {
        let (limit, started) = ("8Mbit".parse::<Bandwidth>().unwrap(), Instant::now());
        let send = |pace: &Pace| {
            let pieces = pace.clone().apply(stream::iter([Ok::<_, ()>(Bytes::from(vec![0; 5_000_000]))]));
            pieces.fold(0, async |sum, piece| sum + piece.unwrap().len())
        };
        assert_eq!(
            tokio::join!(send(&limit.up), send(&limit.up), send(&limit.down)),
            (5_000_000, 5_000_000, 5_000_000)
        );
        assert_eq!(started.elapsed().as_millis() / 100, 100);
    }

    #[tokio::test]
    async fn an_empty_response_can_be_read() {
        use futures_util::TryStreamExt as _;
        use object_store::client::{HttpError, HttpResponseBody};

        let frames = Pace::default().apply(stream::empty::<Result<Bytes, HttpError>>()).map_ok(http_body::Frame::data);
        let body = HttpResponseBody::new(http_body_util::StreamBody::new(frames));
        assert_eq!(body.bytes().await.unwrap(), "");
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_stall_is_given_up() {
        let (second, started) = (Duration::from_secs(1), Instant::now());
        let watchdog = Watchdog::new(30 * second);
        let work = async {
            for _ in 0..1000 {
                sleep(29 * second).await;
                watchdog.note(0);
            }
            std::future::pending::<()>().await;
        };
        assert!(watchdog.watch(work).await.is_err());
        assert_eq!(started.elapsed().as_secs(), 29_030);
    }
}

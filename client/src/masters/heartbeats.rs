//! Heartbeats: a ready master repeats its response to a probe without being asked again (docs/decisions/0128).
//!
//! The body of the response is one byte in each probe period. It ends as soon as a new probe would get another response, and the client
//! then probes at once. A byte holds the milliseconds from the time at which the one before was due, so the client sees how late it is.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use http::{HeaderValue, Request, Version};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};

use super::{Health, Masters, PROBE_PERIOD, Timeouts};
use crate::connection;

/// A new probe measures the round trip again, and is authenticated again.
const LIFETIME: Duration = Duration::from_secs(60);
/// So many clients get their heartbeats at the same instant. That saves wake-ups, and more would delay the master's requests.
const GROUP: usize = 128;
/// The time between the heartbeats of two groups.
const STAGGER: Duration = Duration::from_millis(10);
/// A heartbeat that is this late starts the timeout of a probe.
const OVERDUE: Duration = Duration::from_millis(50);
/// With its headers, this fills an Ethernet frame.
const PADDING_BYTES: usize = 1500;

/// Every tenth probe or heartbeat is padded: one in two seconds.
pub(super) fn turns_to_pad() -> impl Iterator<Item = bool> {
    (1..=10).map(|turn| turn == 10).cycle()
}

/// The heartbeats of one master.
pub struct Heartbeats {
    epoch: Instant,
    /// Counts the streams that were opened. Each open one holds a reference.
    opened: Arc<AtomicU32>,
}

impl Default for Heartbeats {
    fn default() -> Self {
        Self { epoch: Instant::now(), opened: Arc::default() }
    }
}

impl Heartbeats {
    /// In a probe, it asks for heartbeats. In the response, it says that the body consists of them.
    pub const HEADER: &str = "kontiki-beats";
    /// The header that makes a probe large. The response then has it too, and its heartbeats are [`Self::padded`].
    pub const PADDING: &str = "kontiki-padding";

    /// The value of [`Self::PADDING`].
    pub fn padding() -> HeaderValue {
        HeaderValue::from_bytes(&[b'0'; PADDING_BYTES]).expect("digits are valid in a header")
    }

    /// Follows some of the heartbeats with zeros, which add no time.
    pub fn padded<E>(heartbeats: impl Stream<Item = Result<Bytes, E>>) -> impl Stream<Item = Result<Bytes, E>> {
        let pad = |heartbeat: Bytes| [&heartbeat[..], &[0; PADDING_BYTES]].concat().into();
        heartbeats
            .zip(stream::iter(turns_to_pad()))
            .map(move |(heartbeat, is_turn)| if is_turn { heartbeat.map(pad) } else { heartbeat })
    }

    /// Only HTTP/1.1 gets them, so that a connection has one stream of heartbeats at most.
    pub fn are_requested<B>(request: &Request<B>) -> bool {
        request.version() == Version::HTTP_11 && request.headers().contains_key(Self::HEADER)
    }

    /// The body of a response. It goes on while `is_unchanged` says that the master would give the same response again.
    pub fn stream<F: FnMut() -> bool + Send>(
        &self,
        is_unchanged: F,
    ) -> impl Stream<Item = Result<Bytes, Infallible>> + Send + use<F> {
        let (begun, open) = (Instant::now(), self.opened.clone());
        let groups = u32::try_from(Arc::strong_count(&open).div_ceil(GROUP)).unwrap_or(u32::MAX);
        let phase = STAGGER * (open.fetch_add(1, Ordering::Relaxed) % groups);
        let into_period = (begun - self.epoch + phase).as_nanos() % PROBE_PERIOD.as_nanos();
        let first = PROBE_PERIOD - Duration::from_nanos(u64::try_from(into_period).unwrap_or_default());
        stream::unfold((begun, first, is_unchanged, open), move |(last, pause, mut is_unchanged, open)| async move {
            let due = last + pause;
            sleep_until(due).await;
            let heartbeat = Bytes::from(vec![u8::try_from(pause.as_millis()).unwrap_or(u8::MAX)]);
            (due - begun < LIFETIME && is_unchanged())
                .then_some((Ok(heartbeat), (due, PROBE_PERIOD, is_unchanged, open)))
        })
    }
}

impl Masters {
    /// Takes each heartbeat as a successful probe, until the master ends them. A missing one is a failed probe.
    pub(super) async fn listen(
        &self,
        address: SocketAddr,
        mut heartbeats: Incoming,
        timeouts: &mut Timeouts,
        probe_now: &Notify,
    ) -> Result<(), connection::Error> {
        let mut due = Instant::now();
        loop {
            // A lenient client that has read all heartbeats lets the next ones gather in its socket.
            if timeouts.is_lenient && due.elapsed() < PROBE_PERIOD {
                timeout(timeouts.pause(), probe_now.notified()).await.ok();
            }

            // In two steps, so that a stall of this process is not held against the master.
            let frame = match timeout(PROBE_PERIOD + OVERDUE, heartbeats.frame()).await {
                Ok(frame) => frame,
                Err(_) => {
                    timeout(timeouts.request() - OVERDUE, heartbeats.frame()).await.map_err(std::io::Error::from)?
                }
            };
            let Some(frame) = frame else { return Ok(()) };
            let pauses = frame?.into_data().unwrap_or_default();
            due += Duration::from_millis(pauses.iter().copied().map(u64::from).sum());
            self.record(address, Some(Health::Ready));
            timeouts.record(due.elapsed().min(timeouts.request()), false);
            self.record_pace(address, timeouts);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn heartbeats_say_when_they_were_due_and_end_with_a_change_or_their_lifetime() {
        let heartbeats = Heartbeats::default();
        tokio::time::sleep(Duration::from_millis(230)).await;
        let (begun, mut left) = (Instant::now(), 0..3);
        let sent: Vec<u8> =
            heartbeats.stream(move || left.next().is_some()).map(|heartbeat| heartbeat.unwrap()[0]).collect().await;
        assert_eq!((sent, begun.elapsed()), (vec![170, 200, 200], Duration::from_millis(770)));
        assert_eq!(heartbeats.stream(|| true).count().await, 299);
    }

    #[tokio::test(start_paused = true)]
    async fn few_clients_get_their_heartbeats_together_and_many_in_turns() {
        for (clients, instants) in [(100, 1), (300, 3), (5000, 20)] {
            let heartbeats = Heartbeats::default();
            let streams: Vec<_> = (0..clients).map(|_| Box::pin(heartbeats.stream(|| true))).collect();
            let mut firsts = BTreeSet::new();
            for mut stream in streams {
                firsts.insert(stream.next().await.unwrap().unwrap());
            }
            assert_eq!(firsts.len(), instants, "{clients} clients");
        }
    }
}

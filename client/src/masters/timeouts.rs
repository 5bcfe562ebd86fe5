//! Timeouts for the probes of one master, from its measured response times.

use std::time::Duration;

use apimachinery::back_off::BackOff;

use super::{FAILURES_UNTIL_DEAD, PROBE_PERIOD};

/// A healthy master on a LAN responds within a millisecond; on a busy machine, within a few hundred.
const MIN: Duration = Duration::from_millis(400);
const MAX: Duration = Duration::from_secs(3);
/// For the TCP handshake with a master that counts as dead: it may only be far away.
const DIAL_WHEN_DEAD: Duration = Duration::from_millis(700);
/// How long a dead master that accepts connections has to respond on one, before it gets the next.
const WHEN_DEAD: BackOff = BackOff { first: MAX, most: Duration::from_secs(8) };
/// A timeout is so many times the expected duration.
const MARGIN: u32 = 4;
/// The timeout of a lenient client. It still leaves a frozen master before a node's Lease lapses.
const LENIENT: Duration = Duration::from_secs(2);
const LENIENT_PAUSE: Duration = Duration::from_secs(1);

/// The smoothed response time of one master.
#[derive(Default)]
pub(super) struct Timeouts {
    response_time: Duration,
    /// The probes that have failed in a row.
    failures: u32,
    /// See [`super::Masters::be_lenient`].
    pub(super) is_lenient: bool,
}

impl Timeouts {
    /// For a request on an open connection.
    pub(super) fn request(&self) -> Duration {
        if self.is_lenient { LENIENT } else { (self.response_time * MARGIN).clamp(MIN, MAX) }
    }

    /// The time between two probes.
    pub(super) fn pause(&self) -> Duration {
        if self.is_lenient { LENIENT_PAUSE } else { PROBE_PERIOD }
    }

    /// Whether the round trip is too short to lengthen a timeout. Heartbeats do not show it, so only such a master is asked for them.
    pub(super) fn is_near(&self) -> bool {
        self.is_lenient || self.request() == MIN
    }

    /// For the TCP handshake.
    pub(super) fn dial(&self, is_dead: bool) -> Duration {
        if is_dead { self.request().max(DIAL_WHEN_DEAD) } else { self.request() }
    }

    /// For the TLS handshake and the first request, after a TCP handshake that took `dialed`. Nothing waits for the probe of a dead
    /// master, so that one gets the most time.
    pub(super) fn first_request(&self, dialed: Duration, is_dead: bool) -> Duration {
        if is_dead {
            WHEN_DEAD.after(self.failures.saturating_sub(FAILURES_UNTIL_DEAD))
        } else {
            (dialed * 2 * MARGIN).clamp(self.request(), MAX)
        }
    }

    /// Counts the outcome of a probe.
    pub(super) fn count(&mut self, has_succeeded: bool) {
        self.failures = if has_succeeded { 0 } else { self.failures.saturating_add(1) };
    }

    /// Records a response time. What was measured on earlier connections may be outdated.
    pub(super) fn record(&mut self, response_time: Duration, is_first: bool) {
        self.response_time = if is_first { response_time } else { (self.response_time * 3 + response_time) / 4 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_follow_the_response_time_and_stay_short_on_a_lan() {
        let ms = Duration::from_millis;
        let mut timeouts = Timeouts::default();
        assert_eq!([timeouts.dial(false), timeouts.first_request(ms(1), false), timeouts.request()], [MIN; 3]);
        assert_eq!(timeouts.first_request(ms(300), false), ms(2400), "the TCP handshake shows the round trip");
        assert_eq!((timeouts.dial(true), timeouts.first_request(ms(1), true)), (DIAL_WHEN_DEAD, MAX));

        timeouts.record(ms(300), true);
        assert_eq!((timeouts.request(), timeouts.dial(false)), (ms(1200), ms(1200)));
        (0..4).for_each(|_| timeouts.record(ms(1), false));
        assert_eq!(timeouts.request(), MIN);
        timeouts.record(ms(390), false);
        assert!(timeouts.request() < ms(700), "one slow response changes little");
    }
}

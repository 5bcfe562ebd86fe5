//! How the two connections to one member have been doing.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use tokio::time::Instant;

use super::verdict::{Report, Symptom};
use crate::env::Traffic;

/// A response is late when it takes this much longer than two round trips. TCP repeats a lost packet after 200 ms.
const LATE: Duration = Duration::from_millis(100);
/// A delay of this length counts twice, since few of them fit in the window.
const VERY_LATE: Duration = Duration::from_millis(500);
/// Delays that end so close together have one cause.
const TOGETHER: Duration = Duration::from_millis(50);
/// How long a delay or a report counts.
pub(super) const WINDOW: Duration = Duration::from_secs(10);
/// Delays that ended so long before a link's first one belong to an earlier fault.
const EARLIER: Duration = Duration::from_secs(2);
/// A link stands out with so many delays more than [`FACTOR`] times those of the usual link.
pub(super) const LATE_MIN: usize = 6;
const FACTOR: usize = 4;
/// A link is stuck when only small messages have passed for this long.
const STUCK: Duration = Duration::from_millis(1500);
/// A member that has not responded for this long is no yardstick for the others.
const SILENT: Duration = Duration::from_millis(1500);
/// When every response has been late for this long, the member is taken to be further away.
const MOVED: Duration = Duration::from_secs(30);

/// When the delays within the window ended.
#[derive(Default)]
pub(super) struct Recent(VecDeque<Instant>);

impl Recent {
    pub(super) fn add(&mut self, delay: Duration) {
        self.0.retain(|at| at.elapsed() < WINDOW);
        if self.0.back().is_none_or(|last| last.elapsed() > TOGETHER) {
            self.0.extend(std::iter::repeat_n(Instant::now(), if delay > VERY_LATE { 2 } else { 1 }));
        }
    }

    fn iter(&self) -> impl Iterator<Item = Instant> {
        self.0.iter().copied().filter(|at| at.elapsed() < WINDOW)
    }

    pub(super) fn count(&self) -> usize {
        self.iter().count()
    }
}

/// What the control connection has shown since the member started.
struct Contact {
    report: Report,
    /// The shortest round trip.
    distance: Duration,
    /// When the last response came, the last that was not late, and the last that was very late.
    heard: Instant,
    timely: Instant,
    interrupted: Instant,
}

/// One end's view of a link.
#[derive(Default)]
pub(crate) struct Link {
    contact: Option<Contact>,
    /// When the first probe was sent that has had no response. A probe that fails leaves it as it is.
    waiting: BTreeMap<Traffic, Instant>,
    delays: Recent,
    stands_out: bool,
}

impl Link {
    pub(crate) fn sent(&mut self, traffic: Traffic) {
        self.waiting.entry(traffic).or_insert_with(Instant::now);
    }

    /// The connection for entries has carried a probe there and back.
    pub(crate) fn echoed(&mut self) {
        self.responded(Traffic::Bulk);
    }

    /// The control connection has brought a report.
    pub(crate) fn reported(&mut self, mut report: Report, round_trip: Duration) {
        report.zone = report.zone.or_else(|| self.zone().map(str::to_owned));
        let (delay, now) = (self.responded(Traffic::Control), Instant::now());
        let Some(contact) = self.contact.as_mut().filter(|contact| contact.report.run == report.run) else {
            // The time that a member was down says nothing about its link.
            let contact = Contact { report, distance: round_trip, heard: now, timely: now, interrupted: now };
            let waiting = self.waiting.keys().map(|traffic| (*traffic, now)).collect();
            *self = Self { contact: Some(contact), waiting, ..Self::default() };
            return;
        };
        if delay <= LATE {
            (contact.distance, contact.timely) = (contact.distance.min(round_trip), now);
        } else if contact.timely.elapsed() > MOVED && !report.is_starved {
            (contact.distance, contact.timely) = (round_trip, now);
        }
        if delay > VERY_LATE {
            contact.interrupted = now;
        }
        (contact.report, contact.heard) = (report, now);
    }

    /// Returns the part of the wait that the distance does not explain.
    fn responded(&mut self, traffic: Traffic) -> Duration {
        let (Some(sent), Some(contact)) = (self.waiting.remove(&traffic), &self.contact) else { return Duration::ZERO };
        let delay = sent.elapsed().saturating_sub(contact.distance * 2);
        if delay > LATE {
            self.delays.add(delay);
        }
        delay
    }

    fn heard_within(&self, limit: Duration) -> Option<&Contact> {
        self.contact.as_ref().filter(|contact| contact.heard.elapsed() < limit + contact.distance * 2)
    }

    pub(super) fn responds(&self) -> bool {
        self.heard_within(SILENT).is_some()
    }

    pub(super) fn report(&self) -> Option<&Report> {
        Some(&self.heard_within(WINDOW)?.report)
    }

    /// The zone that the member last reported, however long ago.
    pub(super) fn zone(&self) -> Option<&str> {
        self.contact.as_ref()?.report.zone.as_deref()
    }

    /// What the member's clock shows now, in Unix seconds.
    pub(super) fn time(&self) -> Option<i64> {
        let contact = self.heard_within(WINDOW)?;
        contact.report.time?.checked_add_unsigned(contact.heard.elapsed().as_secs())
    }

    fn lateness(&self) -> usize {
        self.delays.count()
    }

    /// This link's lateness as a yardstick for another. An earlier fault here must not excuse a new one there.
    pub(super) fn lateness_beside(&self, other: &Self) -> usize {
        let Some(first) = other.delays.iter().next() else { return self.lateness() };
        self.delays.iter().filter(|at| *at + EARLIER >= first).count()
    }

    /// The shortest round trip.
    pub(super) fn distance(&self) -> Duration {
        self.contact.as_ref().map_or_default(|contact| contact.distance)
    }

    /// How long the probe on the connection for entries has been waiting.
    pub(super) fn bulk_wait(&self) -> Duration {
        self.waiting.get(&Traffic::Bulk).map_or_default(Instant::elapsed)
    }

    /// Whether something that has been awaited for so long is later than the distance explains.
    pub(super) fn is_overdue(&self, wait: Duration) -> bool {
        wait > LATE + self.distance() * 6
    }

    /// Whether a probe on either connection is overdue at this moment.
    pub(super) fn is_late(&self) -> bool {
        self.waiting.values().any(|sent| self.is_overdue(sent.elapsed()))
    }

    /// For how long small messages have passed while a large one has not. That may have needed a new connection first.
    fn stuck_for(&self) -> Option<Duration> {
        let contact = self.heard_within(SILENT)?;
        let since = contact.interrupted.max(*self.waiting.get(&Traffic::Bulk)?);
        Some(contact.heard.saturating_duration_since(since + contact.distance * 6))
    }

    pub(super) fn is_in_doubt(&self) -> bool {
        self.lateness() > 0 || self.may_be_stuck()
    }

    pub(super) fn may_be_stuck(&self) -> bool {
        self.stuck_for() > Some(LATE)
    }

    /// What is wrong with the link, given the lateness of the usual link, if there is one.
    pub(super) fn symptom(&mut self, usual: Option<usize>) -> Option<Symptom> {
        if let Some(usual) = usual {
            let limit = if self.stands_out { LATE_MIN / 2 + usual * FACTOR / 2 } else { LATE_MIN + usual * FACTOR };
            self.stands_out = self.lateness() >= limit;
            if self.stands_out {
                return Some(if self.report()?.is_starved { Symptom::Starved } else { Symptom::Late });
            }
        }
        (self.stuck_for()? > STUCK).then_some(Symptom::Stuck)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// Probes on the control connection, 100 ms apart, whose responses take so many milliseconds.
    async fn probe(link: &mut Link, run: u64, round_trips: &[u64]) {
        for round_trip in round_trips.iter().copied().map(Duration::from_millis) {
            link.sent(Traffic::Control);
            sleep(round_trip).await;
            link.reported(Report { run, ..Report::default() }, round_trip);
            sleep(LATE).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_link_is_late_only_repeatedly_and_in_comparison() {
        let lossy = [1, 200, 1, 600, 200, 1, 200, 200];
        let cases: [(&[u64], _, _, &str); 6] = [
            (&lossy, Some(0), Some(Symptom::Late), "loss"),
            (&lossy, Some(2), None, "loss everywhere"),
            (&lossy, None, None, "no other member responds"),
            (&[1, 8000, 1], Some(0), None, "one pause"),
            (&[300; 20], Some(0), None, "a distant member"),
            (&[&[1][..], &[300; 110]].concat(), Some(0), None, "one that has moved away"),
        ];
        for (round_trips, usual, expected, what) in cases {
            let mut link = Link::default();
            probe(&mut link, 1, round_trips).await;
            assert_eq!(link.symptom(usual), expected, "{what}");
            probe(&mut link, 2, &[900]).await;
            assert_eq!(link.symptom(usual), None, "{what}, and then a restart");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_earlier_fault_of_one_link_does_not_excuse_another() {
        let [mut healed, mut sick] = [Link::default(), Link::default()];
        probe(&mut sick, 1, &[1]).await;
        probe(&mut healed, 1, &[1, 600, 200]).await;
        sleep(EARLIER * 2).await;

        probe(&mut sick, 1, &[300; 6]).await;
        assert_eq!((healed.lateness(), healed.lateness_beside(&sick)), (3, 0));

        probe(&mut healed, 1, &[200]).await;
        assert_eq!(healed.lateness_beside(&sick), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_keeps_its_zone_until_it_names_another() {
        let mut link = Link::default();
        for (run, zone, expected) in [(1, Some("a"), "a"), (2, None, "a"), (2, Some(""), "")] {
            link.reported(Report { run, zone: zone.map(str::to_owned), ..Report::default() }, LATE);
            sleep(MOVED).await;
            assert_eq!(link.zone(), Some(expected));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_link_is_stuck_only_while_small_messages_overtake_a_large_one() {
        let mut link = Link::default();
        // The large probe is already stuck when the first report arrives.
        link.sent(Traffic::Bulk);
        probe(&mut link, 1, &[1]).await;
        probe(&mut link, 1, &[3000, 1, 1]).await;
        assert_eq!(link.symptom(Some(0)), None, "a partition has just healed");
        probe(&mut link, 1, &[1; 14]).await;
        assert_eq!(link.symptom(None), Some(Symptom::Stuck));
        link.echoed();
        assert_eq!(link.symptom(Some(0)), None);
    }
}

//! How long each member has been healthy or not, which decides when it loses or gets a vote.
//!
//! Every member keeps this history, so that an election does not restart the times (docs/decisions/0174).

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use crate::{
    config::Timing,
    consensus::{progress::ALIVE, replica::Replica},
    membership::planner::{Candidate, Condition, Role},
};

/// A member that has not looked for this long stood still.
const STOOD_STILL: Duration = Duration::from_secs(5);
/// How long a spare that was never lost must be healthy before it gets a vote.
const FIRST_WAIT: Duration = Duration::from_secs(1);
/// The same for a spare without a zone among members with zones. It may be about to get one, and would look like a further zone.
const ZONE_WAIT: Duration = Duration::from_secs(15);
/// The longest wait of a member that keeps failing. After so long a time of health, its failures are forgotten.
const WAIT_MAX: Duration = Duration::from_hours(1);

/// What this member has observed itself: it cannot know what the others have heard.
#[derive(Default)]
pub(super) struct HealthHistory {
    records: BTreeMap<u64, Record>,
    observed_at: Option<Instant>,
    acting_since: Option<Instant>,
}

impl HealthHistory {
    pub(super) fn observe(&mut self, replica: &Replica, acting: bool) {
        let now = Instant::now();
        let stood_still = self.observed_at.replace(now).is_some_and(|at| now - at > STOOD_STILL);
        // The fault may be this member's own.
        if stood_still || replica.lacks_leader() {
            self.records.values_mut().for_each(|record| record.since = now);
        }

        // Heartbeats also reveal a disk that hangs, but only a leader has them, and a new one not from every member.
        self.acting_since = acting.then(|| self.acting_since.unwrap_or(now));
        let alive = replica.peers.latency.at_least(ALIVE);
        let has_heartbeats = self.acting_since.is_some_and(|since| now - since >= alive);
        let is_healthy = |id: u64| {
            if has_heartbeats || id == replica.id() {
                return replica.is_healthy(id);
            }
            let responds = replica.peers.latency.silence(id).is_some_and(|silence| silence < alive);
            responds && replica.health.verdict_on(id).is_none()
        };

        let members = replica.nodes();
        let zones = replica.zones();
        self.records.retain(|id, _| members.contains_key(id));
        for id in members.into_keys() {
            let record = self.records.entry(id).or_insert_with(|| Record::new(now));
            record.lacks_zone = !zones.is_empty() && !zones.contains_key(&id);
            record.note_role(replica.is_voter(id), now);
            record.note_health(is_healthy(id), now, replica.config.timing);
        }
    }

    /// The member's present condition if that has lasted long enough, and otherwise [`Condition::Pending`].
    pub(super) fn condition(&self, member: &Candidate, timing: Timing) -> Condition {
        let now = Instant::now();
        let has_lasted = self.records.get(&member.id).is_some_and(|record| match member.condition {
            Condition::Fit => member.role != Role::Spare || self.has_waited(record, now, timing),
            Condition::Pending | Condition::Lost => record.is_lost(now, timing),
        });
        if has_lasted { member.condition } else { Condition::Pending }
    }

    fn has_waited(&self, spare: &Record, now: Instant, timing: Timing) -> bool {
        let first_wait = match self.records.len() {
            2 => timing.second_voter,
            _ if spare.lacks_zone => ZONE_WAIT,
            _ => FIRST_WAIT,
        };
        // A spare that often fails is still better than a lost voter.
        let is_needed = self.records.values().any(|record| record.votes && record.is_lost(now, timing));
        let wait_max = if is_needed { timing.spare_returned } else { WAIT_MAX };

        let wait = match spare.returns {
            0 => first_wait,
            returns => timing.spare_returned.saturating_mul(2_u32.saturating_pow(returns - 1)).min(wait_max),
        };
        spare.is_healthy && now - spare.since >= wait
    }
}

/// The history of one member.
struct Record {
    votes: bool,
    is_healthy: bool,
    /// Other members have a zone, and this one has none.
    lacks_zone: bool,
    /// The start of its present health or failure, as far as this member has observed it.
    since: Instant,
    /// Its present failure has lasted long enough to cost a voter its vote.
    was_lost: bool,
    /// How often it has returned from such a failure.
    returns: u32,
}

impl Record {
    fn new(now: Instant) -> Self {
        Self { votes: false, is_healthy: false, lacks_zone: false, since: now, was_lost: false, returns: 0 }
    }

    /// A healthy member that loses its vote waits again, so that it does not get it back in the middle of its removal.
    fn note_role(&mut self, votes: bool, now: Instant) {
        if self.votes && !votes && self.is_healthy {
            self.since = now;
        }
        self.votes = votes;
    }

    fn note_health(&mut self, is_healthy: bool, now: Instant, timing: Timing) {
        if is_healthy != self.is_healthy {
            self.returns += u32::from(self.was_lost);
            self.was_lost = false;
            self.is_healthy = is_healthy;
            self.since = now;
        }

        self.was_lost |= self.is_lost(now, timing);
        if is_healthy && now - self.since >= WAIT_MAX {
            self.returns = 0;
        }
    }

    fn is_lost(&self, now: Instant, timing: Timing) -> bool {
        !self.is_healthy && now - self.since >= timing.voter_lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// A record that is updated once a second.
    struct Observed {
        record: Record,
        others: HealthHistory,
        now: Instant,
    }

    impl Observed {
        fn new() -> Self {
            let now = Instant::now();
            Self { record: Record::new(now), others: HealthHistory::default(), now }
        }

        fn stay(&mut self, is_healthy: bool, seconds: u64) {
            for _ in 0..seconds {
                self.record.note_health(is_healthy, self.now, Timing::default());
                self.now += SECOND;
            }
        }

        /// The seconds of health until it may vote.
        fn wait(&mut self) -> u64 {
            let mut seconds = 0;
            while !self.others.has_waited(&self.record, self.now, Timing::default()) {
                self.stay(true, 1);
                seconds += 1;
            }
            seconds
        }
    }

    #[test]
    fn a_member_is_lost_after_thirty_seconds_without_a_break() {
        let mut member = Observed::new();
        member.stay(false, 29);
        member.stay(true, 1);
        member.stay(false, 29);
        assert!(!member.record.is_lost(member.now, Timing::default()));

        member.stay(false, 1);
        assert!(member.record.is_lost(member.now, Timing::default()));
    }

    #[test]
    fn the_wait_doubles_with_each_loss_and_is_forgotten_after_an_hour_of_health() {
        let mut member = Observed::new();
        let mut wait_after = |health, failure| {
            member.stay(true, health);
            member.stay(false, failure);
            member.wait()
        };

        assert_eq!(wait_after(0, 20), 1, "a restart is no loss");
        assert_eq!([40; 8].map(|failure| wait_after(0, failure)), [60, 120, 240, 480, 960, 1920, 3600, 3600]);
        assert_eq!(wait_after(1, 40), 60);
    }

    #[test]
    fn a_spare_waits_at_most_a_minute_while_a_voter_is_lost() {
        let mut member = Observed::new();
        for _ in 0..5 {
            member.stay(true, 1);
            member.stay(false, 40);
        }

        member.others.records.insert(1, Record { votes: true, ..Record::new(member.now) });
        assert_eq!(member.wait(), 60);
    }

    #[test]
    fn a_new_spare_gets_time_to_name_its_zone() {
        let mut member = Observed::new();
        member.record.lacks_zone = true;
        assert_eq!(member.wait(), 15);
    }

    #[test]
    fn a_healthy_member_that_loses_its_vote_waits_again() {
        let mut member = Observed::new();
        member.record.note_role(true, member.now);
        member.stay(true, 100);
        member.record.note_role(false, member.now);
        assert_eq!(member.wait(), 1);
    }
}

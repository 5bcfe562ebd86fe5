//! No command is applied twice.
//!
//! The member that accepts a request stamps it with its session and a sequence number, and may propose it again until
//! it knows the outcome. A repeated stamp gets the first answer. Answers are kept until the member says that it has
//! them; a stamp below that mark is refused and never applied, so a member can also give a request up for good.
//!
//! No session makes room for another. The leader ends those that have been idle for long, by a command in the log; of an
//! ended one the mark stays, so that what comes even later is refused (docs/decisions/0031).

use std::{
    cmp::{Ordering, Reverse},
    sync::Arc,
};

use proto::raftpb::CommandResponse;

use crate::mvcc::index::{Item, Tree};

/// Answers kept for one session. A member must have fewer commands under way than this.
pub const ANSWERS_PER_SESSION_MAX: usize = 8192;
/// While there are so many sessions no client begins another.
const SESSIONS_MAX: usize = 16 * 1024;
/// Ended sessions whose marks are kept: those that wrote last.
const ENDED_MAX: usize = SESSIONS_MAX / 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Session {
    pub(crate) id: u64,
    /// Answers below it are forgotten, and commands below it refused.
    pub(crate) floor: u64,
    /// The log index of its latest command.
    pub(crate) used: u64,
}

impl Item for Session {
    type Key<'a> = u64;
    type Owned = u64;

    fn key(&self) -> u64 {
        self.id
    }
    fn owned_key(&self) -> u64 {
        self.id
    }
    fn compare(&self, key: u64) -> Ordering {
        self.id.cmp(&key)
    }
    fn compare_owned(owned: &u64, key: u64) -> Ordering {
        owned.cmp(&key)
    }
    fn same(&self, other: &Self) -> bool {
        self == other
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Answer {
    pub(crate) session: u64,
    pub(crate) sequence: u64,
    pub(crate) response: Arc<CommandResponse>,
}

impl Item for Answer {
    type Key<'a> = (u64, u64);
    type Owned = (u64, u64);

    fn key(&self) -> (u64, u64) {
        (self.session, self.sequence)
    }
    fn owned_key(&self) -> (u64, u64) {
        self.key()
    }
    fn compare(&self, key: (u64, u64)) -> Ordering {
        self.key().cmp(&key)
    }
    fn compare_owned(owned: &(u64, u64), key: (u64, u64)) -> Ordering {
        owned.cmp(&key)
    }
    fn same(&self, other: &Self) -> bool {
        self.key() == other.key() && Arc::ptr_eq(&self.response, &other.response)
    }
}

/// What is known of a stamp.
pub(crate) enum Seen {
    Never,
    Answered(Arc<CommandResponse>),
    Forgotten,
}

/// The stamps of all members.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sessions {
    pub(crate) sessions: Tree<Session>,
    pub(crate) answers: Tree<Answer>,
}

impl Sessions {
    pub(crate) fn look_up(&self, session: u64, sequence: u64) -> Seen {
        if self.sessions.get(session).is_some_and(|session| sequence < session.floor) {
            return Seen::Forgotten;
        }
        match self.answers.get((session, sequence)) {
            Some(answer) => Seen::Answered(Arc::clone(&answer.response)),
            None => Seen::Never,
        }
    }

    /// Keeps the answer, and forgets those that have been received.
    pub(crate) fn record(
        &mut self,
        id: u64,
        sequence: u64,
        acknowledged_below: u64,
        index: u64,
        response: &CommandResponse,
    ) {
        let mut session = self.sessions.get(id).copied().unwrap_or(Session { id, floor: 0, used: index });
        self.answers.insert(Answer { session: id, sequence, response: Arc::new(response.clone()) });
        session.floor = session.floor.max(acknowledged_below.min(sequence));
        session.used = index;
        // So many answers span at least as many numbers: mostly there is nothing to count.
        let may_be_many = |oldest: u64| sequence.saturating_sub(oldest) >= ANSWERS_PER_SESSION_MAX as u64;
        while let Some(oldest) = self.oldest(id)
            && (oldest < session.floor || may_be_many(oldest) && self.kept(id) > ANSWERS_PER_SESSION_MAX)
        {
            self.forget(&mut session, oldest);
        }
        self.sessions.insert(session);
    }

    fn kept(&self, id: u64) -> usize {
        self.answers.rank((id, u64::MAX), true) - self.answers.rank((id, 0), false)
    }

    /// Whether a client may propose with this session. Members always may.
    pub(crate) fn admits(&self, id: u64) -> bool {
        self.sessions.len() < SESSIONS_MAX || self.sessions.get(id).is_some()
    }

    /// Whether [`Self::end`] would end one.
    pub(crate) fn has_idle(&self, since: u64) -> bool {
        self.sessions.iter().any(|session| session.used < since && self.oldest(session.id).is_some())
    }

    /// Ends the sessions whose last command stands before this index of the log. They may go on with higher numbers.
    pub(crate) fn end(&mut self, idle_since: u64) {
        if idle_since == 0 {
            return;
        }
        let mut idle: Vec<Session> =
            self.sessions.iter().filter(|session| session.used < idle_since).copied().collect();
        idle.sort_by_key(|session| Reverse(session.used));
        for (newer, mut session) in idle.into_iter().enumerate() {
            while let Some(oldest) = self.oldest(session.id) {
                self.forget(&mut session, oldest);
            }
            if newer < ENDED_MAX {
                self.sessions.insert(session);
            } else {
                self.sessions.remove(session.id);
            }
        }
    }

    /// The lowest number of a session whose answer is kept.
    fn oldest(&self, id: u64) -> Option<u64> {
        self.answers.at_or_after((id, 0)).filter(|answer| answer.session == id).map(|answer| answer.sequence)
    }

    fn forget(&mut self, session: &mut Session, sequence: u64) {
        session.floor = session.floor.max(sequence.saturating_add(1));
        self.answers.remove((session.id, sequence));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAST: u64 = SESSIONS_MAX as u64;

    /// Session n has written once, at index n.
    fn crowded() -> Sessions {
        let mut sessions = Sessions::default();
        (1..=LAST).for_each(|id| sessions.record(id, 1, 0, id, &CommandResponse::default()));
        sessions
    }

    #[test]
    fn a_crowd_keeps_newcomers_out_and_pushes_nobody_out() {
        let sessions = crowded();
        assert!(matches!(sessions.look_up(1, 1), Seen::Answered(_)));
        assert!(sessions.admits(1) && !sessions.admits(LAST + 1));
    }

    #[test]
    fn an_ended_session_repeats_nothing_and_may_go_on() {
        let mut sessions = crowded();
        assert!(sessions.has_idle(LAST));
        sessions.end(LAST);
        assert!(!sessions.has_idle(LAST) && sessions.admits(LAST + 1));
        assert_eq!((sessions.sessions.len(), sessions.answers.len()), (ENDED_MAX + 1, 1));
        assert!(matches!(sessions.look_up(LAST, 1), Seen::Answered(_)));
        assert!(matches!(sessions.look_up(LAST - 1, 1), Seen::Forgotten));
        assert!(matches!(sessions.look_up(LAST - 1, 2), Seen::Never));
    }
}

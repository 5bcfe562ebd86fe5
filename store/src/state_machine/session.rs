//! Request deduplication: no command is applied twice.
//!
//! The member that accepts a request gives it an ID, its session and a sequence number, and may propose it again until
//! it knows the outcome. A repeated request ID gets the first answer. Answers are kept until the member says that it has
//! them; a request ID below that mark is refused and never applied, so a member can also give a request up for good.
//!
//! No session makes room for another. The leader ends those that have been idle for long, by a command in the log; of an
//! ended one the mark stays, so that what comes even later is refused (docs/decisions/0031).
//!
//! What is kept is bounded. Clients are refused before the log while there are too many sessions or answers. How long an answer is
//! nobody knows before: of one that finds no room it is kept that there was one, so its command is still not applied twice.

use std::{
    cmp::{Ordering, Reverse},
    sync::Arc,
};

use prost::Message as _;
use proto::raftpb::CommandResponse;

use crate::{
    error::Error,
    mvcc::index::{Item, Tree},
};

/// Answers kept for one session. A member must have fewer commands under way than this.
pub const ANSWERS_PER_SESSION_MAX: usize = 8192;
/// While there are so many sessions no client begins another.
const SESSIONS_MAX: usize = 16 * 1024;
/// Ended sessions whose marks are kept: those that wrote last.
const ENDED_MAX: usize = SESSIONS_MAX / 2;
/// While so many answers are kept, a client has to acknowledge one for each further write.
const ANSWERS_MAX: usize = 16 * ANSWERS_PER_SESSION_MAX;
/// An answer of so many encoded bytes is always kept. Those of writes without previous values are shorter.
const SHORT_BYTES_MAX: usize = 1024;
/// Encoded bytes of all longer answers together: twice the longest.
const LONG_BYTES_MAX: usize = 256 << 20;

/// Tells a write from all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestId {
    /// Drawn at random by whoever writes. Its answers are kept until it has been idle for [`crate::Timing::session_idle`].
    pub session: u64,
    /// Counts the writes of the session from 1.
    pub sequence: u64,
    /// The session has the answers to all writes below this.
    pub acknowledged_below: u64,
}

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

/// What an answer counts against [`LONG_BYTES_MAX`].
fn long_bytes(response: &CommandResponse) -> usize {
    Some(response.encoded_len()).filter(|bytes| *bytes > SHORT_BYTES_MAX).unwrap_or(0)
}

/// What is known of a request ID.
pub(crate) enum Seen {
    Never,
    Answered(Arc<CommandResponse>),
    Forgotten,
}

/// The request IDs of all members.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sessions {
    pub(crate) sessions: Tree<Session>,
    pub(crate) answers: Tree<Answer>,
    /// The sum of [`long_bytes`] over the answers.
    long_bytes: usize,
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
        session.used = index;
        // Mostly the mark is that of the command before, and nothing below the floor is kept.
        let mark = acknowledged_below.min(sequence);
        if mark > session.floor {
            self.forget(&mut session, mark - 1);
            session.floor = mark;
        }
        // So many answers span at least as many numbers: mostly there is nothing to count.
        let may_be_many = |oldest: u64| sequence.saturating_sub(oldest) >= ANSWERS_PER_SESSION_MAX as u64;
        while self.answers.len() >= ANSWERS_PER_SESSION_MAX
            && let Some(oldest) = self.oldest(id)
            && may_be_many(oldest)
            && self.kept(id) >= ANSWERS_PER_SESSION_MAX
        {
            self.forget(&mut session, oldest);
        }
        self.sessions.insert(session);
        let long = long_bytes(response);
        let fits = long == 0 || self.long_bytes + long <= LONG_BYTES_MAX;
        let response = if fits { response.clone() } else { Error::AnswerForgotten.into() };
        self.keep(Answer { session: id, sequence, response: Arc::new(response) });
    }

    /// Takes in an answer whose request ID has none.
    pub(crate) fn keep(&mut self, answer: Answer) {
        self.long_bytes += long_bytes(&answer.response);
        self.answers.insert(answer);
    }

    fn kept(&self, id: u64) -> usize {
        self.answers.rank((id, u64::MAX), true) - self.answers.rank((id, 0), false)
    }

    /// Whether a command with this request ID would change nothing: it has been applied, or never will be.
    pub(crate) fn knows(&self, request_id: RequestId) -> bool {
        !matches!(self.look_up(request_id.session, request_id.sequence), Seen::Never)
    }

    /// Whether a client may propose with this request ID. Members always may.
    pub(crate) fn admits(&self, request_id: RequestId) -> bool {
        let has_place = self.sessions.len() < SESSIONS_MAX || self.sessions.get(request_id.session).is_some();
        let acknowledges =
            || self.oldest(request_id.session).is_some_and(|oldest| oldest < request_id.acknowledged_below);
        has_place && (self.answers.len() < ANSWERS_MAX || acknowledges() || self.knows(request_id))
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
            self.forget(&mut session, u64::MAX);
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

    /// Forgets the answers up to a number, and raises the floor over the last of them.
    fn forget(&mut self, session: &mut Session, last: u64) {
        let id = session.id;
        while let Some(oldest) = self.oldest(id).filter(|oldest| *oldest <= last) {
            self.answers.remove_some((id, oldest), (id, last), |answer| {
                session.floor = session.floor.max(answer.sequence.saturating_add(1));
                self.long_bytes -= long_bytes(&answer.response);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::{etcdserverpb::PutResponse, mvccpb::KeyValue, raftpb::command_response::Body};

    use super::*;

    const LAST: u64 = SESSIONS_MAX as u64;

    fn request_id(session: u64, sequence: u64, acknowledged_below: u64) -> RequestId {
        RequestId { session, sequence, acknowledged_below }
    }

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
        assert!(sessions.admits(request_id(1, 2, 0)) && !sessions.admits(request_id(LAST + 1, 1, 0)));
    }

    #[test]
    fn with_too_many_answers_only_what_adds_none_is_admitted() {
        let mut sessions = Sessions::default();
        for n in 0..ANSWERS_MAX as u64 {
            assert!(sessions.admits(request_id(1 + n % 32, 1 + n / 32, 0)));
            sessions.record(1 + n % 32, 1 + n / 32, 0, n, &CommandResponse::default());
        }
        let new = request_id(1, 9999, 1);
        let repeated = request_id(1, 7, 0);
        let acknowledging = request_id(1, 9999, 2);
        assert_eq!([new, repeated, acknowledging].map(|request_id| sessions.admits(request_id)), [false, true, true]);
    }

    #[test]
    fn of_a_long_answer_that_finds_no_room_it_is_kept_that_there_was_one() {
        let answer = |bytes: usize| {
            let prev_kv = Some(KeyValue { value: vec![0; bytes].into(), ..KeyValue::default() });
            CommandResponse { body: Some(Body::Put(PutResponse { header: None, prev_kv })) }
        };
        let (long, short, forgotten) = (answer(LONG_BYTES_MAX / 3), answer(10), Error::AnswerForgotten.into());
        let mut sessions = Sessions::default();
        let mut keeps = |sequence, acknowledged_below, given, kept: &CommandResponse| {
            sessions.record(1, sequence, acknowledged_below, sequence, given);
            matches!(sessions.look_up(1, sequence), Seen::Answered(found) if *found == *kept)
        };
        assert!(keeps(1, 0, &long, &long) && keeps(2, 0, &long, &long));
        assert!(keeps(3, 0, &long, &forgotten) && keeps(4, 0, &short, &short));
        assert!(keeps(5, 2, &long, &long), "what is acknowledged makes room");
        sessions.end(u64::MAX);
        assert_eq!(sessions.long_bytes, 0);
    }

    #[test]
    fn an_ended_session_repeats_nothing_and_may_go_on() {
        let mut sessions = crowded();
        assert!(sessions.has_idle(LAST));
        sessions.end(LAST);
        assert!(!sessions.has_idle(LAST) && sessions.admits(request_id(LAST + 1, 1, 0)));
        assert_eq!((sessions.sessions.len(), sessions.answers.len()), (ENDED_MAX + 1, 1));
        assert!(matches!(sessions.look_up(LAST, 1), Seen::Answered(_)));
        assert!(matches!(sessions.look_up(LAST - 1, 1), Seen::Forgotten));
        assert!(matches!(sessions.look_up(LAST - 1, 2), Seen::Never));
    }
}

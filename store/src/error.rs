//! Request errors, with etcd's messages.
//!
//! Go clients recognise an etcd error by its text alone, so every text that starts with `etcdserver:` is part of the
//! protocol. The numbers travel between masters in `CommandError` and must stay what they are.

pub(crate) mod start;
pub(crate) mod storage;
pub(crate) mod wal;

use proto::raftpb::{CommandError, CommandResponse, command_response};
use tonic::{Code, Status};

/// Why a request was refused. `Display` is the text that goes over the wire.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the text of each variant says it")]
pub enum Error {
    #[error("etcdserver: key is not provided")]
    EmptyKey,
    #[error("etcdserver: key not found")]
    KeyNotFound,
    #[error("etcdserver: value is provided")]
    ValueProvided,
    #[error("etcdserver: lease is provided")]
    LeaseProvided,
    #[error("etcdserver: too many operations in txn request")]
    TooManyOps,
    #[error("etcdserver: duplicate key given in txn request")]
    DuplicateKey,
    #[error("etcdserver: invalid sort option")]
    InvalidSortOption,
    #[error("etcdserver: request is too large")]
    RequestTooLarge,
    #[error("etcdserver: too many requests")]
    TooManyRequests,
    #[error("etcdserver: mvcc: required revision has been compacted")]
    Compacted { compact_revision: i64 },
    #[error("etcdserver: mvcc: required revision is a future revision")]
    FutureRevision,
    #[error("etcdserver: mvcc: database space exceeded")]
    NoSpace,
    #[error("etcdserver: requested lease not found")]
    LeaseNotFound,
    #[error("etcdserver: lease already exists")]
    LeaseExists,
    #[error("etcdserver: too large lease TTL")]
    LeaseTtlTooLarge,
    #[error("etcdserver: watch canceled")]
    WatchCanceled,
    #[error("etcdserver: member ID already exist")]
    MemberExists,
    #[error("etcdserver: Peer URLs already exists")]
    PeerUrlExists,
    #[error("etcdserver: re-configuration failed due to not enough started members")]
    NotEnoughStartedMembers,
    #[error("etcdserver: given member URLs are invalid")]
    BadMemberUrls,
    #[error("etcdserver: member not found")]
    MemberNotFound,
    #[error("etcdserver: can only promote a learner member")]
    MemberNotLearner,
    #[error("etcdserver: can only promote a learner member which is in sync with leader")]
    LearnerNotReady,
    #[error("etcdserver: too many learner members in cluster")]
    TooManyLearners,
    #[error("etcdserver: no leader")]
    NoLeader,
    #[error("etcdserver: not leader")]
    NotLeader,
    #[error("etcdserver: leader changed")]
    LeaderChanged,
    #[error("etcdserver: bad leader transferee")]
    BadLeaderTransferee,
    #[error("etcdserver: server stopped")]
    Stopped,
    /// The command may or may not have been applied, and may still be.
    #[error("etcdserver: request timed out")]
    Timeout,
    #[error("etcdserver: unhealthy cluster")]
    Unhealthy,
    #[error("etcdserver: corrupt cluster")]
    Corrupt,
    #[error("etcdserver: rpc not supported for learner")]
    NotSupportedForLearner,
    /// The entry's term is not the writer's: a deposed leader's component wrote it, and nothing was changed.
    #[error("kontiki: the writer's term has ended; the current term is {term}")]
    Fenced { term: u64 },
    /// The command was applied before, and its answer is no longer kept.
    #[error("kontiki: the request was already applied, and its response is no longer stored")]
    AnswerForgotten,
    /// Nothing was changed.
    #[error("kontiki: the response would be too large: request keys only, fewer keys at once, or no previous values")]
    AnswerTooLong,
    /// The promotion of a healthy spare is refused.
    #[error("kontiki: this member stays a spare, and gets a vote automatically when the cluster needs it")]
    VoteNotNeeded,
    #[error("kontiki: {0}")]
    Invalid(String),
    #[error("kontiki: {0}")]
    Internal(String),
}

/// Gives each kind of error its number and its gRPC code. Kinds that carry nothing come first.
macro_rules! kinds {
    (
        plain { $($plain:ident => ($number:literal, $code:ident),)* }
        carrying { $($carrying:ident => ($carrying_number:literal, $carrying_code:ident),)* }
    ) => {
        impl Error {
            /// The stable number of the kind, and the gRPC code its clients expect.
            fn kind(&self) -> (u32, Code) {
                match self {
                    $(Self::$plain => ($number, Code::$code),)*
                    $(Self::$carrying { .. } => ($carrying_number, Code::$carrying_code),)*
                }
            }
        }

        /// One of each kind that carries nothing.
        const PLAIN: &[Error] = &[$(Error::$plain),*];
    };
}

kinds! {
    plain {
        EmptyKey => (1, InvalidArgument),
        KeyNotFound => (2, InvalidArgument),
        ValueProvided => (3, InvalidArgument),
        LeaseProvided => (4, InvalidArgument),
        TooManyOps => (5, InvalidArgument),
        DuplicateKey => (6, InvalidArgument),
        InvalidSortOption => (7, InvalidArgument),
        RequestTooLarge => (8, InvalidArgument),
        TooManyRequests => (9, ResourceExhausted),
        FutureRevision => (11, OutOfRange),
        NoSpace => (12, ResourceExhausted),
        LeaseNotFound => (13, NotFound),
        LeaseExists => (14, FailedPrecondition),
        LeaseTtlTooLarge => (15, OutOfRange),
        WatchCanceled => (16, Cancelled),
        MemberExists => (17, FailedPrecondition),
        PeerUrlExists => (18, FailedPrecondition),
        NotEnoughStartedMembers => (19, FailedPrecondition),
        BadMemberUrls => (20, InvalidArgument),
        MemberNotFound => (21, NotFound),
        MemberNotLearner => (22, FailedPrecondition),
        LearnerNotReady => (23, FailedPrecondition),
        TooManyLearners => (24, FailedPrecondition),
        NoLeader => (25, Unavailable),
        NotLeader => (26, FailedPrecondition),
        LeaderChanged => (27, Unavailable),
        BadLeaderTransferee => (28, FailedPrecondition),
        Stopped => (29, Unavailable),
        Timeout => (30, Unavailable),
        Unhealthy => (31, Unavailable),
        Corrupt => (32, DataLoss),
        NotSupportedForLearner => (33, FailedPrecondition),
        AnswerForgotten => (35, Unavailable),
        AnswerTooLong => (38, ResourceExhausted),
        VoteNotNeeded => (39, FailedPrecondition),
    }
    carrying {
        Compacted => (10, OutOfRange),
        Fenced => (34, FailedPrecondition),
        Invalid => (36, InvalidArgument),
        Internal => (37, Internal),
    }
}

impl Error {
    /// The gRPC code a client of the etcd API sees.
    pub fn code(&self) -> Code {
        self.kind().1
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        Self::new(error.code(), error.to_string())
    }
}

impl From<&Error> for CommandError {
    fn from(error: &Error) -> Self {
        let detail = match error {
            Error::Compacted { compact_revision } => *compact_revision,
            Error::Fenced { term } => term.cast_signed(),
            _ => 0,
        };
        let message = match error {
            Error::Invalid(text) | Error::Internal(text) => text.clone(),
            // The number says it all: the receiver has the text.
            _ => String::new(),
        };
        Self { kind: error.kind().0, message, detail }
    }
}

impl From<CommandError> for Error {
    fn from(error: CommandError) -> Self {
        match error.kind {
            10 => Self::Compacted { compact_revision: error.detail },
            34 => Self::Fenced { term: error.detail.cast_unsigned() },
            36 => Self::Invalid(error.message),
            37 => Self::Internal(error.message),
            kind => PLAIN
                .iter()
                .find(|plain| plain.kind().0 == kind)
                .cloned()
                .unwrap_or_else(|| Self::Internal(format!("a newer member's error {kind}: {}", error.message))),
        }
    }
}

impl From<Error> for CommandResponse {
    fn from(error: Error) -> Self {
        Self { body: Some(command_response::Body::Error((&error).into())) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_survives_the_way_to_another_member() {
        let carrying = [
            Error::Compacted { compact_revision: 7 },
            Error::Fenced { term: u64::MAX },
            Error::Invalid("a".into()),
            Error::Internal("b".into()),
        ];
        for error in PLAIN.iter().chain(&carrying) {
            assert_eq!(&Error::from(CommandError::from(error)), error);
        }
        assert_eq!(PLAIN.len() + carrying.len(), 39);
    }

    #[test]
    fn an_unknown_kind_keeps_its_text() {
        let error = Error::from(CommandError { kind: 99, message: "new".into(), detail: 0 });
        assert_eq!(error.to_string(), "kontiki: a newer member's error 99: new");
    }
}

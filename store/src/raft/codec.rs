//! The forms of openraft's messages between members. Votes are JSON. AppendEntries requests and responses, which are nearly all
//! peer traffic, have a compact encoding:
//!
//! ```text
//! request   vote | previous? | commit? | count u32 | count x (term u64, index u64, kind u8, length u32, bytes)
//! answer    0 last? | 1 conflict | 2 vote
//! vote      term u64, member u64, committed u8          x?   0 or 1, then x          numbers are little-endian
//! ```

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::{
    LogIdOptionExt as _,
    raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest},
};
use serde::{Deserialize, Serialize};

use super::{
    log_storage::{convert_all, decode_payload, encode_payload},
    type_config::{Entry, LogId, Types, Vote},
};
use crate::storage::wal::EntryKind;

const ENTRY_HEADER: usize = 8 + 8 + 1 + 4;

/// A request for a vote or a pre-vote.
#[derive(Serialize, Deserialize)]
pub(crate) struct VoteMessage {
    pub(crate) vote: Vote,
    pub(crate) last_log_id: Option<LogId>,
    /// The candidate is the leader's successor, and need not wait for the leader's lease.
    leadership_transfer: bool,
}

impl From<VoteRequest<Types>> for VoteMessage {
    fn from(VoteRequest { vote, last_log_id, leadership_transfer_from }: VoteRequest<Types>) -> Self {
        Self { vote, last_log_id, leadership_transfer: leadership_transfer_from.is_some() }
    }
}

impl VoteMessage {
    /// The request for a voter whose own vote is `own`.
    ///
    /// The message does not say which leader named the successor, so it is taken to be the voter's. That could only harm reads that
    /// rely on the lease, and there are none.
    pub(crate) fn into_request(self, own: Option<Vote>) -> VoteRequest<Types> {
        let leadership_transfer_from = own.filter(|_| self.leadership_transfer);
        VoteRequest { vote: self.vote, last_log_id: self.last_log_id, leadership_transfer_from }
    }
}

pub(crate) fn encode_append(request: &AppendEntriesRequest<Types>) -> io::Result<Bytes> {
    let payloads = convert_all(&request.entries, |entry| encode_payload(&entry.payload))?;
    let size: usize = payloads.iter().map(|(_, data)| ENTRY_HEADER + data.len()).sum();
    let mut out = BytesMut::with_capacity(size + 64);
    put_vote(&request.vote, &mut out);
    put_optional(request.prev_log_id, &mut out);
    put_optional(request.leader_commit, &mut out);
    out.put_u32_le(u32::try_from(payloads.len()).map_err(io::Error::other)?);
    for (entry, (kind, data)) in request.entries.iter().zip(&payloads) {
        put_log_id(entry.log_id, &mut out);
        out.put_u8(*kind as u8);
        out.put_u32_le(u32::try_from(data.len()).map_err(io::Error::other)?);
        out.put_slice(data);
    }
    Ok(out.freeze())
}

pub(crate) fn decode_append(mut bytes: Bytes) -> io::Result<AppendEntriesRequest<Types>> {
    let from = &mut bytes;
    let vote = get_vote(from)?;
    let prev_log_id = get_optional(from)?;
    let leader_commit = get_optional(from)?;
    let count = from.try_get_u32_le()? as usize;
    // A count no message could hold is refused before anything is reserved for it.
    if count > from.len() / ENTRY_HEADER {
        return Err(malformed("more entries than bytes"));
    }
    // One copy for all: entries stay in the log's cache, and must not keep the buffer of their stream in memory.
    let from = &mut Bytes::copy_from_slice(from);
    let mut entries = Vec::with_capacity(count);
    let mut last = prev_log_id;
    for _ in 0..count {
        let log_id = get_log_id(from)?;
        // A leader of 0.5.0 whose log was purged under its reader sends what is left. openraft trusts the request, and a gap
        // would stop this member.
        if log_id.index.checked_sub(1) != last.replace(log_id).index() {
            return Err(malformed("an entry that does not follow the one before it"));
        }
        let kind = EntryKind::from_byte(from.try_get_u8()?).ok_or_else(|| malformed("an unknown kind of entry"))?;
        let length = from.try_get_u32_le()? as usize;
        if length > from.len() {
            return Err(malformed("an entry longer than its message"));
        }
        entries.push(Entry { log_id, payload: decode_payload(kind, from.split_to(length))? });
    }
    Ok(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
}

pub(crate) fn encode_answer(answer: &AppendResult<Types>) -> Bytes {
    let mut out = BytesMut::with_capacity(32);
    match answer {
        Ok(last) => {
            out.put_u8(0);
            put_optional(*last, &mut out);
        }
        // Without the hint, the leader finds the end of the common log by bisection.
        Err(AppendError::Conflict { log_id, hint: _ }) => {
            out.put_u8(1);
            put_log_id(*log_id, &mut out);
        }
        Err(AppendError::HigherVote(vote)) => {
            out.put_u8(2);
            put_vote(vote, &mut out);
        }
    }
    out.freeze()
}

pub(crate) fn decode_answer(mut bytes: Bytes) -> io::Result<AppendResult<Types>> {
    let from = &mut bytes;
    Ok(match from.try_get_u8()? {
        0 => Ok(get_optional(from)?),
        1 => Err(AppendError::Conflict { log_id: get_log_id(from)?, hint: None }),
        2 => Err(AppendError::HigherVote(get_vote(from)?)),
        _ => return Err(malformed("an unknown kind of response")),
    })
}

fn malformed(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

fn put_vote(vote: &Vote, out: &mut BytesMut) {
    out.put_u64_le(vote.leader_id.term);
    out.put_u64_le(vote.leader_id.voted_for);
    out.put_u8(u8::from(vote.committed));
}

fn get_vote(from: &mut Bytes) -> io::Result<Vote> {
    let (term, node) = (from.try_get_u64_le()?, from.try_get_u64_le()?);
    Ok(match from.try_get_u8()? {
        0 => Vote::new(term, node),
        _ => Vote::new_committed(term, node),
    })
}

fn put_log_id(id: LogId, out: &mut BytesMut) {
    out.put_u64_le(id.leader_id.term);
    out.put_u64_le(id.index);
}

fn get_log_id(from: &mut Bytes) -> io::Result<LogId> {
    Ok(LogId::new_term_index(from.try_get_u64_le()?, from.try_get_u64_le()?))
}

fn put_optional(id: Option<LogId>, out: &mut BytesMut) {
    out.put_u8(u8::from(id.is_some()));
    if let Some(id) = id {
        put_log_id(id, out);
    }
}

fn get_optional(from: &mut Bytes) -> io::Result<Option<LogId>> {
    if from.try_get_u8()? == 0 { Ok(None) } else { get_log_id(from).map(Some) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use openraft::{EntryPayload, Membership, raft::ConflictHint};

    use super::*;
    use crate::raft::type_config::{MemberInfo, Payload};

    fn request() -> AppendEntriesRequest<Types> {
        let id = |index| LogId::new_term_index(3, index);
        let member = MemberInfo { name: "a".into(), peer_urls: vec!["https://b".into()], ..MemberInfo::default() };
        let membership = Membership::new(vec![[1].into()], BTreeMap::from([(1, member)])).unwrap();
        let payloads = [
            EntryPayload::Blank,
            EntryPayload::Normal(Payload(Bytes::from_static(b"command"))),
            EntryPayload::Membership(membership),
        ];
        let entries =
            payloads.into_iter().zip(5..).map(|(payload, index)| Entry { log_id: id(index), payload }).collect();
        AppendEntriesRequest { vote: Vote::new_committed(3, 1), prev_log_id: Some(id(4)), entries, leader_commit: None }
    }

    #[test]
    fn a_request_survives_and_no_part_of_it_decodes() {
        let request = request();
        let bytes = encode_append(&request).unwrap();
        let back = decode_append(bytes.clone()).unwrap();
        assert_eq!((back.vote, back.prev_log_id, back.leader_commit), (request.vote, request.prev_log_id, None));
        assert_eq!(back.entries, request.entries);
        for length in 0..bytes.len() {
            assert!(decode_append(bytes.slice(..length)).is_err(), "{length} bytes");
        }
    }

    #[test]
    fn entries_with_a_gap_before_or_between_them_are_refused() {
        let mut gaps = [request(), request(), request()];
        gaps[0].prev_log_id = None;
        gaps[1].entries.remove(0);
        gaps[2].entries.remove(1);
        for request in gaps {
            assert!(decode_append(encode_append(&request).unwrap()).is_err(), "{request}");
        }
    }

    #[test]
    fn requests_and_answers_keep_their_released_bytes() {
        let number = |number: u64| number.to_le_bytes().to_vec();
        let (vote, id) = ([number(3), number(1), vec![1]].concat(), |index| [number(3), number(index)].concat());
        let mut request = request();
        request.entries.truncate(2);
        let head = [vote.clone(), vec![1], id(4), vec![0], vec![2, 0, 0, 0]].concat();
        let entries = [id(5), vec![0, 0, 0, 0, 0], id(6), vec![1, 7, 0, 0, 0], b"command".to_vec()].concat();
        assert_eq!(encode_append(&request).unwrap(), [head, entries].concat());
        let last = LogId::new_term_index(3, 6);
        assert_eq!(encode_answer(&Ok(Some(last))), [vec![0, 1], id(6)].concat());
        assert_eq!(
            encode_answer(&Err(AppendError::Conflict { log_id: last, hint: Some(ConflictHint::new(vec![last])) })),
            [vec![1], id(6)].concat()
        );
        assert_eq!(encode_answer(&Err(AppendError::HigherVote(request.vote))), [vec![2], vote].concat());
    }

    #[test]
    fn answers_survive() {
        let id = LogId::new_term_index(2, 9);
        let answers = [
            Ok(None),
            Ok(Some(id)),
            Err(AppendError::Conflict { log_id: id, hint: None }),
            Err(AppendError::HigherVote(Vote::new(4, 2))),
        ];
        for answer in answers {
            assert_eq!(decode_answer(encode_answer(&answer)).unwrap(), answer);
        }
    }
}

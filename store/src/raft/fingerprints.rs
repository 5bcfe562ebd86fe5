//! Samples of the leader's log, which open each stream of appends as gRPC metadata.
//!
//! They let a follower see at the first heartbeat that the leader has another history.

use openraft::{EntryPayload, raft::AppendEntriesRequest};
use tonic::{Request, metadata::BinaryMetadataValue};

use super::type_config::{Entry, LogId, Types};
use crate::storage::wal::{EntryFingerprint, Wal, fingerprint};

const HEADER: &str = "kontiki-log-marks-bin";

/// The call for a stream that begins with the request `first`.
pub(super) fn call(wal: &Wal, first: &AppendEntriesRequest<Types>) -> serde_json::Result<Request<()>> {
    let mut fingerprints = wal.term_fingerprints();
    fingerprints
        .extend([first.prev_log_id, first.leader_commit].into_iter().filter_map(|id| wal.entry_fingerprint(id?.index)));
    let mut call = Request::new(());
    call.metadata_mut().insert_bin(HEADER, BinaryMetadataValue::from_bytes(&serde_json::to_vec(&fingerprints)?));
    Ok(call)
}

/// The fingerprints that a stream was opened with; `None` if they cannot be read.
pub(crate) fn of_call<T>(call: &Request<T>) -> Option<Vec<EntryFingerprint>> {
    let fingerprints = call.metadata().get_bin(HEADER)?;
    serde_json::from_slice(&fingerprints.to_bytes().ok()?).ok()
}

pub(crate) fn of_id(id: LogId) -> EntryFingerprint {
    EntryFingerprint { term: id.leader_id.term, index: id.index, fingerprint: None }
}

pub(crate) fn of_entry(entry: &Entry) -> EntryFingerprint {
    let command = match &entry.payload {
        EntryPayload::Normal(command) => Some(&command.0[..]),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    };
    EntryFingerprint { fingerprint: Some(fingerprint(command)), ..of_id(entry.log_id) }
}

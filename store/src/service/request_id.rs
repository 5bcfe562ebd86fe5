//! Request IDs that clients supply for deduplication.
//!
//! A client that gets no answer does not know whether its write was applied. One that gives its writes IDs sends the same again, to
//! any member, and gets the first answer: `kontiki-session` is a number drawn at random once, `kontiki-sequence` counts its writes
//! from 1, and `kontiki-acknowledged-below` says of which of them it has the answers, so that those are forgotten.

use http::HeaderMap;
use tonic::Status;

use crate::{consensus::proposals::Proposal, state_machine::session::RequestId};

const SESSION: &str = "kontiki-session";
const SEQUENCE: &str = "kontiki-sequence";
const ACKNOWLEDGED_BELOW: &str = "kontiki-acknowledged-below";

/// How a write with these metadata is proposed.
pub(super) fn proposal(metadata: &HeaderMap) -> Result<Proposal, Status> {
    let request_id = match (number(metadata, SESSION)?, number(metadata, SEQUENCE)?) {
        (None, None) => None,
        // No mark lies above it, so it could never be refused as answered.
        (_, Some(u64::MAX)) => {
            return Err(Status::invalid_argument(format!("{SEQUENCE} is exhausted: use a new {SESSION}")));
        }
        (Some(session), Some(sequence)) if session > 0 && sequence > 0 => {
            let acknowledged_below = number(metadata, ACKNOWLEDGED_BELOW)?.unwrap_or_default();
            Some(RequestId { session, sequence, acknowledged_below })
        }
        _ => {
            return Err(Status::invalid_argument(format!(
                "{SESSION} and {SEQUENCE} must be given together, and start at 1"
            )));
        }
    };
    Ok(Proposal { request_id, ..Proposal::default() })
}

fn number(metadata: &HeaderMap, name: &str) -> Result<Option<u64>, Status> {
    let Some(value) = metadata.get(name) else { return Ok(None) };
    let number = value.to_str().ok().and_then(|text| text.parse().ok());
    number.map(Some).ok_or_else(|| Status::invalid_argument(format!("{name} is not a number")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_id_is_whole_or_absent() {
        let of = |pairs: &[(&'static str, &str)]| {
            let mut metadata = HeaderMap::new();
            pairs.iter().for_each(|(name, value)| drop(metadata.insert(*name, value.parse().unwrap())));
            proposal(&metadata).map(|proposal| proposal.request_id)
        };
        assert_eq!(of(&[]).unwrap(), None);
        assert!(of(&[(SESSION, "7"), (SEQUENCE, &u64::MAX.to_string())]).is_err());
        let request_id = RequestId { session: 7, sequence: 3, acknowledged_below: 2 };
        assert_eq!(of(&[(SESSION, "7"), (SEQUENCE, "3"), (ACKNOWLEDGED_BELOW, "2")]).unwrap(), Some(request_id));
        for bad in [
            &[(SESSION, "7")][..],
            &[(SEQUENCE, "1")],
            &[(SESSION, "0"), (SEQUENCE, "1")],
            &[(SESSION, "x"), (SEQUENCE, "1")],
        ] {
            assert_eq!(of(bad).unwrap_err().code(), tonic::Code::InvalidArgument, "{bad:?}");
        }
    }
}

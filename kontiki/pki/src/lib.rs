//! The cluster's CAs, keys and identities, and the protocol by which machines join.

mod certificates;
pub mod identity;
pub mod join;
pub mod keys;
pub mod master_key;
pub mod overlaps;
pub mod random;
pub mod ranges;
pub mod records;
pub mod tie_breaker;
pub mod tls;

pub use certificates::{
    Authorities, Authority, AuthorityPairs, EARLIEST, Leaf, Pair, Signed, Validity, authority_ends, certificate,
    member_uri, pem_blocks, request_for, requested::Requested, requested_key, signing_request, successor_uri,
};

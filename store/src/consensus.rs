//! A running Raft replica: proposals, linearizable reads, elections and leadership.

pub(crate) mod deferred;
pub(crate) mod divergence;
pub(crate) mod election;
pub(crate) mod feature_level;
pub(crate) mod health;
pub(crate) mod latency_probe;
pub(crate) mod leadership;
pub(crate) mod lessor;
pub(crate) mod peer_probe;
pub(crate) mod progress;
pub(crate) mod proposals;
pub(crate) mod read_index;
pub(crate) mod replica;
pub(crate) mod role_changes;
mod transfer;

//! The openraft adapter: log storage, state machine and network.
//!
//! Nothing outside this directory and the handle's own modules knows openraft's types.

pub(crate) mod applied;
pub(crate) mod batch;
pub(crate) mod clock;
pub(crate) mod codec;
pub(crate) mod commit_delay;
pub(crate) mod failed_transfer;
pub(crate) mod fingerprints;
pub(crate) mod forward;
mod heartbeat;
pub(crate) mod latency;
pub(crate) mod log_storage;
pub(crate) mod network;
pub(crate) mod peer_rtt;
pub(crate) mod peers;
pub(crate) mod quorum;
pub(crate) mod runtime;
pub(crate) mod snapshot;
pub(crate) mod state_machine;
pub(crate) mod type_config;

use std::time::Duration;

use openraft::{Config, ConfigError, SnapshotPolicy};

use crate::config::Timing;

/// The Raft instance of one member.
pub(crate) type Raft = openraft::Raft<type_config::Types, state_machine::Machine>;

/// Entries in one append request, and in one write of the log.
const ENTRIES_PER_REQUEST_MAX: u64 = 512;

/// openraft's settings.
pub(crate) fn config(cluster_id: u64, timing: Timing) -> Result<Config, ConfigError> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    Config {
        cluster_name: format!("{cluster_id:016x}"),
        heartbeat_interval: millis(timing.heartbeat),
        // The longer one is the lease. All of them grow with the measured latency: see `clock`.
        election_timeout_min: millis(timing.election_max).saturating_sub(1),
        election_timeout_max: millis(timing.election_max),
        // `election` decides when to stand and when to send a heartbeat.
        enable_elect: false,
        enable_tick: false,
        enable_pre_vote: Some(true),
        // A member that came back with less than it had acknowledged gets the entries again; openraft warns of it. Refusing would
        // leave it without them for as long as this leader leads, and the group one loss from standing still.
        allow_log_reversion: Some(true),
        // A restarted leader waits its turn like everybody else: it may have a successor, whom its election would depose.
        enable_leader_restore: Some(false),
        max_payload_entries: ENTRIES_PER_REQUEST_MAX,
        // When to checkpoint and what to purge is decided by bytes, which openraft does not count.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    }
    .validate()
}

#[cfg(test)]
mod tests;

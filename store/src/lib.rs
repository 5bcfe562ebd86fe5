//! The replicated multi-version key-value store.
//!
//! Promises: writes are durable on a majority before they are acknowledged, and applied once; reads are linearizable from any
//! member; watches are ordered, complete and resumable. Every member takes every request.
//!
//! Deliberately absent: any Kubernetes word. The store knows bytes and revisions.
//!
//! The modules form layers; each imports only from those below it.
//!
//! ```text
//! start           assembles a member and starts its tasks and listeners
//! metrics         Prometheus metrics under etcd's names
//! service         etcd's gRPC API
//! member          the `Store` handle, the service for peers, status, shutdown
//! maintenance     background work: lease expiry, alarms, hash checks, compaction
//! restore         offline restore and recovery
//! membership      adding and removing members, choosing the voters
//! consensus       a running replica: proposals, linearizable reads, elections, health
//! raft            the openraft adapter: log storage, state machine, network
//! storage         write-ahead log, checkpoints, snapshots, data directory
//! state_machine   apply: transactions, leases, deduplication, watches
//! command         validation of commands before they reach the log
//! mvcc            the multi-version key space, in memory
//! transport       mutual TLS over TCP
//! env             disk, network, randomness and threads, real or simulated
//! error, config   shared types
//! ```

pub mod command;
mod config;
mod consensus;
pub mod env;
mod error;
#[cfg(test)]
mod fuzz;
mod maintenance;
mod member;
mod membership;
mod metrics;
mod mvcc;
pub mod polls;
mod raft;
pub mod restore;
mod service;
mod start;
pub mod state_machine;
mod storage;
mod transport;

pub use config::{Config, Limits, Owner, Start, Timing, Tls};
pub use consensus::{
    divergence::WritesInDoubt,
    health::verdict::{Impairment, Symptom},
    leadership::Leadership,
    proposals::Proposal,
    role_changes::{RoleChange, Transition},
};
pub use error::{
    Error,
    start::{StartError, TlsError},
    storage::{Damage, DirError, StateError},
    wal::WalError,
};
pub use member::{
    quorum_status::{QuorumStatus, UnreachableVoter},
    removal::RemovalReason,
    status::Status,
    store::Store,
};
pub use membership::{
    JoinOptions, Member,
    planner::{voters_across, voters_among},
};
pub use mvcc::{
    overflow::set_overflow,
    range::KeyRange,
    revision::{Event, Record},
};
pub use proto::{etcdserverpb, mvccpb};
pub use service::{FSYNC_P99_MICROS, IMPAIRMENTS, LOG_END, SNAPSHOT_UP_TO_DATE, TIE_BREAKERS, VERSION, VOTERS, ZONES};
pub use state_machine::{
    Page, View, lease,
    session::{ANSWERS_PER_SESSION_MAX, RequestId},
    watch::{self, WatchBatch, WatchItem, WatchRange, WatchStream},
};
pub use storage::{checkpoint, data_dir::has_log, snapshot};
pub use transport::{coalescing::WriteCoalescer, tcp::Tcp};

// These are dependencies only so that their versions are pinned.
use {openraft_macros as _, openraft_rt as _};

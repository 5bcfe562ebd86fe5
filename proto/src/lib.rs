//! Generated gRPC code, without any logic.
//!
//! `mvccpb`, `authpb`, `etcdserverpb`, `v3lockpb` and `v3electionpb` are etcd's v3 API, with its package names and
//! field numbers. `raftpb` defines Kontiki's log entries and peer messages.
//!
//! `make grpc` writes the files in `src/generated` from those in `proto`.

/// etcd's key-value records and events.
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated code")]
pub mod mvccpb {
    include!("generated/mvccpb.rs");
}

/// etcd's v3 API.
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated code")]
pub mod etcdserverpb {
    include!("generated/etcdserverpb.rs");
}

/// What etcd's Auth service speaks of.
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated code")]
pub mod authpb {
    include!("generated/authpb.rs");
}

/// etcd's Lock service.
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated code")]
pub mod v3lockpb {
    include!("generated/v3lockpb.rs");
}

/// etcd's Election service.
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated code")]
pub mod v3electionpb {
    include!("generated/v3electionpb.rs");
}

/// gRPC's own health check.
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated code")]
pub mod healthpb {
    include!("generated/grpc.health.v1.rs");
}

#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated code")]
mod kontiki {
    pub mod raft {
        include!("generated/kontiki.raft.rs");
    }
}

/// Log entries, and the calls between masters.
pub use kontiki::raft as raftpb;

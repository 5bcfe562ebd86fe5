//! Generated gRPC code, without any logic.
//!
//! `mvccpb`, `authpb`, `etcdserverpb`, `v3lockpb` and `v3electionpb` are etcd's v3 API, with its package names and
//! field numbers. `raftpb` defines Kontiki's log entries and peer messages.

/// etcd's key-value records and events.
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated code")]
pub mod mvccpb {
    tonic::include_proto!("mvccpb");
}

/// etcd's v3 API.
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated code")]
pub mod etcdserverpb {
    tonic::include_proto!("etcdserverpb");
}

/// What etcd's Auth service speaks of.
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated code")]
pub mod authpb {
    tonic::include_proto!("authpb");
}

/// etcd's Lock service.
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated code")]
pub mod v3lockpb {
    tonic::include_proto!("v3lockpb");
}

/// etcd's Election service.
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated code")]
pub mod v3electionpb {
    tonic::include_proto!("v3electionpb");
}

/// gRPC's own health check.
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated code")]
pub mod healthpb {
    tonic::include_proto!("grpc.health.v1");
}

#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated code")]
mod kontiki {
    pub mod raft {
        tonic::include_proto!("kontiki.raft");
    }
}

/// Log entries, and the calls between masters.
pub use kontiki::raft as raftpb;

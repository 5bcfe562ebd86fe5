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

/// The messages between the agent and its plugins, with only the fields that it uses. The numbers and types are those of Kubernetes and
/// CSI, and the names are ours. They gain fields as the agent needs them, so they are no part of the released API.
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated code")]
pub mod kubelet {
    pub mod csi {
        include!("generated/kubelet.csi.rs");
    }
    pub mod device_plugin {
        include!("generated/kubelet.device_plugin.rs");
    }
    pub mod dra {
        include!("generated/kubelet.dra.rs");
    }
    pub mod pod_resources {
        include!("generated/kubelet.pod_resources.rs");
    }
    pub mod registration {
        include!("generated/kubelet.registration.rs");
    }
}

#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated code")]
mod kontiki {
    pub mod raft {
        include!("generated/kontiki.raft.rs");
    }
}

/// Log entries, and the calls between masters.
pub use kontiki::raft as raftpb;

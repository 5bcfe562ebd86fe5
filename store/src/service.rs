//! etcd's v3 gRPC API over the store's handle.
//!
//! Thin: a handler checks what only the wire can get wrong, calls the handle, and completes the answer's header. There
//! is no user management here: who may connect at all is decided by certificates.

mod auth;
mod calls;
mod cluster;
mod election;
mod grpc;
mod kv;
mod leader;
mod lease;
mod lock;
mod maintenance;
mod monitoring;
mod queue;
mod request_id;
mod snapshot;
mod watch;

use futures_util::FutureExt as _;
use proto::{
    etcdserverpb::{
        auth_server::AuthServer, cluster_server::ClusterServer, lease_server::LeaseServer,
        maintenance_server::MaintenanceServer,
    },
    healthpb::health_server::HealthServer,
    v3electionpb::election_server::ElectionServer,
    v3lockpb::lock_server::LockServer,
};
use tonic::{Response, Status};

pub(crate) use self::calls::Calls;
use self::{calls::Call, watch::WatchServer};
use crate::{
    command::REQUEST_BYTES_MAX,
    env::Routes,
    member::store::Store,
    state_machine::watch::group::Groups,
    transport::{Replies, Reply},
};

/// What clients that look for features are told.
pub(crate) const ETCD_VERSION: &str = "3.6.0";
/// The metadata of an answer to Status: the version of this software, which etcd's own field has no room for.
pub const VERSION: &str = "kontiki-version";
/// The metadata of an answer to Status: the 99th percentile of the last flushes of the log.
pub const FSYNC_P99_MICROS: &str = "kontiki-fsync-p99-micros";
/// The metadata of an answer to Status: term and index of the last entry of the log, committed or not, as `3/120`.
pub const LOG_END: &str = "kontiki-log-end";
/// The metadata of an answer to Status: [`Store::impairments`], as JSON.
pub const IMPAIRMENTS: &str = "kontiki-impairments";
/// The metadata of an answer to Status: [`Store::zones`], as JSON.
pub const ZONES: &str = "kontiki-zones";
/// The metadata of an answer to Status: the IDs of the members that are tie-breakers, as JSON.
pub const TIE_BREAKERS: &str = "kontiki-tie-breakers";
/// The metadata of an answer to Status: the voters' IDs, as a JSON list of one set, or of two during a change.
pub const VOTERS: &str = "kontiki-voters";
/// The metadata of a snapshot stream: `true` when it holds every write acknowledged before, `false` when no quorum answered
/// and it is only what this member has.
pub const SNAPSHOT_UP_TO_DATE: &str = "kontiki-snapshot-up-to-date";
/// A request and what gRPC puts around it, as etcd allows.
const MESSAGE_BYTES_MAX: usize = REQUEST_BYTES_MAX + 512 * 1024;
/// All that a tie-breaker serves: its state, its own removal, and a copy of what may be the last replica.
const SERVED_BY_TIE_BREAKER: [&str; 7] = [
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Maintenance/HashKV",
    "/etcdserverpb.Maintenance/Snapshot",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Cluster/MemberRemove",
    "/metrics",
    "/health",
];

/// All services, for one port.
pub(crate) fn routes(store: &Store) -> Routes {
    let service = Service { store: store.clone(), groups: Groups::default() };
    let others = tonic::service::Routes::new(WatchServer(service.clone()))
        .add_service(LeaseServer::new(service.clone()))
        .add_service(ClusterServer::new(service.clone()))
        .add_service(AuthServer::new(service.clone()))
        .add_service(LockServer::new(service.clone()))
        .add_service(ElectionServer::new(service.clone()))
        .add_service(HealthServer::new(service.clone()))
        .add_service(MaintenanceServer::new(service));
    let (others, store) = (Routes::from(monitoring::routes(others, store)), store.clone());
    Routes::new(move |request| {
        let replica = &store.inner.replica;
        if replica.is_tie_breaker(replica.id()) && !SERVED_BY_TIE_BREAKER.contains(&request.uri().path()) {
            // etcd's clients try another endpoint after this code.
            let refusal = Status::unavailable("kontiki: this member is a tie-breaker: use another endpoint");
            return Box::pin(std::future::ready(refusal.into_http()));
        }

        let Some(call) = Call::begin(request.uri().path(), request.headers()) else { return others.call(request) };
        match call.path().strip_prefix("/etcdserverpb.KV/") {
            Some("Range") => call.answered_by(kv::range(store.clone(), request)),
            Some("RangeStream") => call.answered_by(kv::range_stream(store.clone(), request)),
            Some("Put") => call.answered_by(kv::put(store.clone(), request)),
            Some("DeleteRange") => call.answered_by(kv::delete_range(store.clone(), request)),
            Some("Txn") => call.answered_by(kv::txn(store.clone(), request)),
            Some("Compact") => call.answered_by(kv::compact(store.clone(), request)),
            _ => call.answered_by(others.call(request).map(Ok)),
        }
    })
}

/// Says something in an answer's metadata.
fn tell<T>(response: &mut Response<T>, name: &'static str, value: &impl std::fmt::Display) {
    if let Ok(value) = value.to_string().parse() {
        response.metadata_mut().insert(name, value);
    }
}

/// Every service is the same handle.
#[derive(Clone)]
struct Service {
    store: Store,
    groups: Groups,
}

//! Routes on the API's port for commands that have only a kubeconfig. The master asks the etcd ports on the caller's behalf.

use std::{path::PathBuf, sync::Arc};

use anyhow::{Context as _, Result};
use api::status::Status;
use apiserver::Permission;
use axum::{
    Json, Router,
    body::Body,
    extract::{Request, State},
    http::{StatusCode, header},
    response::{IntoResponse as _, Response},
    routing::get,
};
use futures_util::TryStreamExt as _;
use kontiki_access::{
    routes::{OWN_QUERY, SNAPSHOT_PATH, STATUS_PATH},
    store_report::{self, MemberReport, MemberState, Role, StoreReport},
    target::Target,
};
use kontiki_pki::{
    identity::Master,
    join::service::{JoinService, MASTERS, api_addresses},
};
use proto::etcdserverpb::SnapshotRequest;
use store::{SNAPSHOT_UP_TO_DATE, Store};
use tokio::sync::Semaphore;

/// These routes are outside flow control, so they have their own limits.
const REPORTS_MAX: usize = 16;
const SNAPSHOTS_MAX: usize = 2;

struct Routes {
    dir: PathBuf,
    master: Master,
    service: Arc<JoinService>,
    reports: Semaphore,
    snapshots: Arc<Semaphore>,
}

pub(crate) fn routes(dir: PathBuf, master: Master, service: Arc<JoinService>) -> Router {
    let (reports, snapshots) = (Semaphore::new(REPORTS_MAX), Arc::new(Semaphore::new(SNAPSHOTS_MAX)));
    Router::new()
        .route(client::masters::DISCOVERY_PATH, get(masters))
        .route(STATUS_PATH, get(status))
        .route(SNAPSHOT_PATH, get(snapshot))
        .with_state(Arc::new(Routes { dir, master, service, reports, snapshots }))
}

async fn masters(State(routes): State<Arc<Routes>>, request: Request) -> Response {
    let (mut parts, _) = request.into_parts();
    match routes.service.api.authorize(&mut parts, Permission::Authenticated) {
        Ok(()) => respond(routes.masters()),
        Err(status) => failure(&status),
    }
}

async fn status(State(routes): State<Arc<Routes>>, request: Request) -> Response {
    let (mut parts, _) = request.into_parts();
    match routes.service.api.authorize(&mut parts, Permission::GetPath) {
        Ok(()) if parts.uri.query() == Some(OWN_QUERY) => Json(own_report(&routes.service.store)).into_response(),
        Ok(()) => respond(routes.status().await),
        Err(status) => failure(&status),
    }
}

async fn snapshot(State(routes): State<Arc<Routes>>, request: Request) -> Response {
    let (mut parts, _) = request.into_parts();
    // Not the path's permission: roles for monitoring often have `get` on every path.
    match routes.service.api.authorize(&mut parts, Permission::Administrator) {
        Ok(()) => respond(routes.snapshot().await),
        Err(status) => failure(&status),
    }
}

pub(crate) fn respond(result: Result<Response>) -> Response {
    result.unwrap_or_else(|error| failure(&Status::unavailable(format!("{error:#}"))))
}

pub(crate) fn failure(status: &Status) -> Response {
    let code = StatusCode::from_u16(status.http_code()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (code, [(header::CONTENT_TYPE, "application/json")], status.to_json()).into_response()
}

impl Routes {
    fn masters(&self) -> Result<Response> {
        let rows = self.service.store.view().prefix(MASTERS.as_bytes(), b"", usize::MAX, 0)?.kvs;
        Ok(Json(api_addresses(&rows, self.service.api_address)?).into_response())
    }

    async fn status(&self) -> Result<Response> {
        let _turn = self.reports.try_acquire().ok().context("too many status requests are in progress: try again")?;
        let mut report = StoreReport::gather(&Target::of_master(&self.dir, &self.master)?).await?;
        report.reporter_applied = Some(self.service.store.status().applied_index);
        Ok(Json(report).into_response())
    }

    async fn snapshot(&self) -> Result<Response> {
        let turn = self.snapshots.clone().try_acquire_owned().ok();
        let turn =
            turn.with_context(|| format!("{SNAPSHOTS_MAX} snapshots are being sent already: try again later"))?;
        let access = Target::of_master(&self.dir, &self.master)?.access;
        let response =
            access.snapshots(&self.master.url(self.master.ports.client))?.snapshot(SnapshotRequest {}).await?;
        let up_to_date = response.metadata().get(SNAPSHOT_UP_TO_DATE).is_some_and(|value| value == "true");
        tracing::info!(up_to_date, "sending a snapshot to an administrator");
        let pieces = response.into_inner().map_ok(move |piece| {
            let _held = &turn;
            piece.blob
        });
        let headers =
            [("content-type", "application/octet-stream".to_owned()), (SNAPSHOT_UP_TO_DATE, up_to_date.to_string())];
        Ok((headers, Body::from_stream(pieces)).into_response())
    }
}

/// All members, and the state of this one. It asks no other.
fn own_report(store: &Store) -> StoreReport {
    let own = store.status();
    let role = match own.leader.filter(|_| store.has_quorum()) {
        None => Role::NoLeader,
        Some(leader) if leader == own.member_id => Role::Leader,
        Some(_) if own.learner => Role::Learner,
        Some(_) => Role::Follower,
    };
    let bytes = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
    let state = MemberState {
        term: own.term,
        index: own.committed_index,
        applied: own.applied_index,
        size_bytes: bytes(own.state_bytes),
        disk_bytes: bytes(own.disk_bytes.max(own.state_bytes)),
        fsync_p99_micros: Some(own.fsync_p99.as_secs_f64() * 1e6),
        ..MemberState::default()
    };
    let describe = |member: store::Member| {
        let is_own = member.id == own.member_id;
        MemberReport {
            id: format!("{:016x}", member.id),
            address: member.client_urls.first().map(|url| store_report::host(url)).unwrap_or_default(),
            name: member.name,
            voter: !member.learner,
            role: if is_own { role } else { Role::Silent },
            version: is_own.then(|| own.version.to_owned()),
            state: is_own.then(|| state.clone()),
        }
    };
    StoreReport { members: store.members().into_iter().map(describe).collect(), ..StoreReport::default() }
}

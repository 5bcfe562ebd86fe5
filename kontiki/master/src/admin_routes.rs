//! Routes on the API's port for commands that have only a kubeconfig. The master asks the etcd ports on the caller's behalf.

use std::{path::PathBuf, pin::pin, sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use api::status::Reason;
use apiserver::Permission;
use axum::{
    BoxError, Json, Router,
    body::{Body, Bytes},
    extract::{Request, State},
    http::{header, request::Parts},
    response::{IntoResponse as _, Response},
    routing::{get, post},
};
use futures_util::{FutureExt, Stream, StreamExt as _, TryStreamExt as _, stream};
use kontiki_access::{
    admin::Admin,
    culprits::GroupReport,
    operation::Operation,
    routes::{BACKUP_PATH, OPERATIONS_PATH, OWN_QUERY, SETTINGS_PATH, SNAPSHOT_PATH, STATUS_PATH},
    store_report::{self, MemberReport, MemberState, Role, StoreReport},
    target::Target,
};
use kontiki_pki::{
    identity::Master,
    records::{self, MASTERS, api_addresses},
};
use proto::etcdserverpb::SnapshotRequest;
use serde_json::json;
use store::{SNAPSHOT_UP_TO_DATE, Store};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::io::ReaderStream;

use crate::{
    args::ServerArgs,
    backups::{self, Local},
    join::JoinService,
    reply::{Failure, Reply},
};

/// These routes are outside flow control, so they have their own limits.
const REPORTS_MAX: usize = 16;
const SNAPSHOTS_MAX: usize = 2;
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const PIECE_BYTES: usize = 256 << 10;

struct Routes {
    dir: PathBuf,
    master: Master,
    service: Arc<JoinService>,
    backups: Arc<Local>,
    reports: Semaphore,
    snapshots: Arc<Semaphore>,
}

pub(crate) fn routes(dir: PathBuf, master: Master, service: Arc<JoinService>, backups: Arc<Local>) -> Router {
    let (reports, snapshots) = (Semaphore::new(REPORTS_MAX), Arc::new(Semaphore::new(SNAPSHOTS_MAX)));
    let backup_routes = backups::routes::routes(service.api.clone(), backups.clone());
    Router::new()
        .route(client::masters::DISCOVERY_PATH, get(masters))
        .route(kontiki_api::node_network::POD_RANGES_PATH, get(pod_ranges))
        .route(STATUS_PATH, get(status))
        .route(SNAPSHOT_PATH, get(snapshot))
        .route(BACKUP_PATH, post(backup))
        .route(&format!("{OPERATIONS_PATH}{{operation}}"), post(perform))
        .with_state(Arc::new(Routes { dir, master, service, backups, reports, snapshots }))
        .merge(backup_routes)
}

/// The route for [`SETTINGS_PATH`].
pub(crate) fn settings(service: Arc<JoinService>, args: &ServerArgs) -> Router {
    let settings = json!({
        "audit-policy-file": args.audit.audit_policy_file.is_some(),
        "enable-admission-plugins": args.enable_admission_plugins,
        "helm-admin-namespaces": args.helm_admin_namespaces,
    });
    let serve = move |mut parts: Parts| async move {
        service.api.permit(&mut parts, Permission::GetPath).await?;
        Reply::Ok(Json(settings).into_response())
    };
    Router::new().route(SETTINGS_PATH, get(serve))
}

async fn masters(State(routes): State<Arc<Routes>>, mut parts: Parts) -> Reply {
    routes.service.api.permit(&mut parts, Permission::Authenticated).await?;
    Ok(routes.masters()?)
}

async fn pod_ranges(State(routes): State<Arc<Routes>>, request: Request) -> Reply {
    routes.service.calling_node_name(request.extensions())?;
    let ranges = kontiki_pki::ranges::pods(&routes.service.settings)?;
    Ok(Json(ranges.iter().map(|(range, _)| range.to_string()).collect::<Vec<_>>()).into_response())
}

async fn status(State(routes): State<Arc<Routes>>, mut parts: Parts) -> Reply {
    routes.service.api.permit(&mut parts, Permission::GetPath).await?;
    if parts.uri.query() == Some(OWN_QUERY) {
        return Ok(Json(own_report(&routes.service.store)).into_response());
    }
    Ok(routes.status().await?)
}

async fn snapshot(State(routes): State<Arc<Routes>>, mut parts: Parts) -> Reply {
    // Not the path's permission: roles for monitoring often have `get` on every path.
    routes.service.api.permit(&mut parts, Permission::Administrator).await?;
    Ok(routes.snapshot().await?)
}

async fn backup(State(routes): State<Arc<Routes>>, mut parts: Parts) -> Reply {
    routes.service.api.permit(&mut parts, Permission::Administrator).await?;
    Ok(routes.backup().await?)
}

async fn perform(State(routes): State<Arc<Routes>>, mut parts: Parts, body: Bytes) -> Reply {
    routes.service.api.permit(&mut parts, Permission::Administrator).await?;
    let operation: Operation = serde_json::from_slice(&body)
        .map_err(|_| Failure::bad_request("the request is not understood: use the masters' version of kontiki"))?;
    let url = operation.url().map_err(Failure::bad_request)?;
    if parts.uri.path_and_query().is_none_or(|given| given.as_str() != url) {
        return Err(Failure::bad_request(format!("the URL must be {url}, so that the audit log shows what is done")));
    }

    // Without a quorum this fails, and the client goes on to another master. It does not repeat what has begun.
    let admin = Admin::connect(&[routes.dir.as_path()]).await?;
    let response = operation.perform(&admin).await.map_err(|error| Failure::new(Reason::Conflict, error))?;
    Ok(Json(response).into_response())
}

/// A body that takes up a turn until it is sent, or until its receiver has read nothing for a while.
pub(crate) fn body_holding<E: Into<BoxError> + Send>(
    turn: impl Send + 'static,
    pieces: impl Stream<Item = Result<Bytes, E>> + Send + 'static,
) -> Body {
    let (sender, mut receiver) = mpsc::channel(1);
    let sending = tokio::spawn(FutureExt::boxed(async move {
        let (_held, mut pieces) = (turn, pin!(pieces));
        while let Some(piece) = pieces.next().await {
            sender
                .send_timeout(piece.map_err(Into::into), STALL_TIMEOUT)
                .await
                .map_err(|_| "the receiver has stalled")?;
        }
        Ok::<(), BoxError>(())
    }));
    // An error, so that the receiver does not take a part for the whole.
    let end = stream::once(sending).filter_map(async |sent| sent.map_err(BoxError::from).flatten().err().map(Err));
    Body::from_stream(stream::poll_fn(move |context| receiver.poll_recv(context)).chain(end))
}

impl Routes {
    fn masters(&self) -> Result<Response> {
        let rows = records::rows(&self.service.store.view(), MASTERS)?;
        let own = api_addresses(&rows, self.service.api_address)?;
        Ok(Json([own, self.service.external_addresses()?].concat()).into_response())
    }

    async fn status(&self) -> Result<Response> {
        let _turn = self.reports.try_acquire().ok().context("too many status requests are in progress: try again")?;
        let mut report = GroupReport::gather(&Target::of_master(&self.dir, &self.master)?).await?;
        report.store.reporter_applied = Some(self.service.store.status().applied_index);
        Ok(Json(report).into_response())
    }

    fn turn_to_send(&self) -> Result<OwnedSemaphorePermit> {
        let turn = self.snapshots.clone().try_acquire_owned().ok();
        turn.with_context(|| format!("{SNAPSHOTS_MAX} snapshots are being sent already: try again later"))
    }

    async fn backup(&self) -> Result<Response> {
        let (turn, backups) = (self.turn_to_send()?, self.backups.clone());
        self.service.store.read_index().await?;
        let (file, turn) = tokio::task::spawn_blocking(move || backups.export().map(|file| (file, turn))).await??;
        let length = file.metadata()?.len().to_string();
        let pieces = ReaderStream::with_capacity(tokio::fs::File::from_std(file), PIECE_BYTES);
        let headers = [(header::CONTENT_TYPE, "application/octet-stream".to_owned()), (header::CONTENT_LENGTH, length)];
        Ok((headers, body_holding(turn, pieces)).into_response())
    }

    async fn snapshot(&self) -> Result<Response> {
        let turn = self.turn_to_send()?;
        let access = Target::of_master(&self.dir, &self.master)?.access;
        let response =
            access.snapshots(&self.master.url(self.master.ports.client))?.snapshot(SnapshotRequest {}).await?;
        let up_to_date = response.metadata().get(SNAPSHOT_UP_TO_DATE).is_some_and(|value| value == "true");
        tracing::info!(up_to_date, "sending a snapshot to an administrator");
        let pieces = response.into_inner().map_ok(|piece| piece.blob);
        let headers =
            [("content-type", "application/octet-stream".to_owned()), (SNAPSHOT_UP_TO_DATE, up_to_date.to_string())];
        Ok((headers, body_holding(turn, pieces)).into_response())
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
    let zones = store.zones();
    let describe = |member: store::Member| {
        let is_own = member.id == own.member_id;
        MemberReport {
            id: format!("{:016x}", member.id),
            address: member.client_urls.first().map_or_default(|url| store_report::host(url)),
            name: member.name,
            voter: !member.learner,
            tie_breaker: member.tie_breaker,
            zone: zones.get(&member.id).cloned(),
            role: if is_own { role } else { Role::Silent },
            version: is_own.then(|| own.version.to_owned()),
            state: is_own.then(|| state.clone()),
        }
    };
    StoreReport { members: store.members().into_iter().map(describe).collect(), ..StoreReport::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_receiver_that_reads_nothing_loses_its_turn_and_gets_an_error() {
        let turns = Arc::new(Semaphore::new(1));
        let pieces = || stream::iter(["a", "b", "c"]).map(|piece| Ok::<_, BoxError>(Bytes::from(piece)));
        let stalled = body_holding(turns.clone().acquire_owned().await.unwrap(), pieces());
        let next = body_holding(turns.acquire_owned().await.unwrap(), pieces());
        assert_eq!(axum::body::to_bytes(next, 9).await.unwrap(), "abc");
        assert!(axum::body::to_bytes(stalled, 9).await.is_err());
    }
}

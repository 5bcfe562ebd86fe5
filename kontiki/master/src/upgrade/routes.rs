//! The routes of `kontiki upgrade`, `config`, `restart` and `reboot`. Only administrators change anything; a node gets its own
//! orders, the nodes' settings, and the binaries, which a tie-breaker gets too.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use api::status::{Reason, Status};
use apiserver::{Permission, UserInfo};
use axum::{
    Json, Router,
    body::{Body, to_bytes},
    extract::{Path, Request, State},
    http::{StatusCode, request::Parts},
    response::IntoResponse as _,
    routing::{get, post},
};
use futures_util::TryStreamExt as _;
use kontiki_pki::tie_breaker;
use kontiki_upgrade::{
    programs::{self, Programs, ReceiveError},
    protocol::{Digest, ORDER_PATH, PATH, PROGRAMS_PATH, Report, Service},
    rollout, settings,
};
use serde::de::DeserializeOwned;
use tokio::{sync::Semaphore, time::timeout};

use super::{Upgrades, configure::Author, order_for};
use crate::{
    admin_routes::body_holding,
    reply::{Failure, Reply},
};

/// These routes are outside flow control, so they have their own limits.
const DOWNLOADS_MAX: usize = 4;
const REQUEST_BYTES_MAX: usize = 64 << 10;
const REPORT_BYTES_MAX: usize = 4 << 10;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(60);

struct Routes {
    upgrades: Arc<Upgrades>,
    downloads: Arc<Semaphore>,
}

pub(crate) fn routes(upgrades: Arc<Upgrades>) -> Router {
    Router::new()
        .route(PATH, get(status).post(decide))
        .route(ORDER_PATH, post(order))
        .route(rollout::PATH, get(rollout_status).post(decide_rollout))
        .route(rollout::ORDER_PATH, post(rollout_order))
        .route(settings::PATH, get(overview).post(change_settings))
        .route(&format!("{PROGRAMS_PATH}{{digest}}"), get(download).put(upload))
        .with_state(Arc::new(Routes { upgrades, downloads: Arc::new(Semaphore::new(DOWNLOADS_MAX)) }))
}

async fn read<T: DeserializeOwned>(body: Body, limit: usize) -> Result<T> {
    let bytes =
        to_bytes(body, limit).await.with_context(|| format!("cannot read a request of at most {limit} bytes"))?;
    serde_json::from_slice(&bytes).context("the request is not understood: use the masters' version of kontiki")
}

impl Routes {
    async fn permit(&self, request: &mut Parts, needed: Permission) -> Result<(), Box<Status>> {
        self.upgrades.service.api.permit(request, needed).await
    }

    async fn read_from_administrator<T: DeserializeOwned>(&self, request: Request, limit: usize) -> Result<T, Failure> {
        let (mut parts, body) = request.into_parts();
        self.permit(&mut parts, Permission::Administrator).await?;
        read(body, limit).await.map_err(Failure::bad_request)
    }
}

/// A refusal is a conflict, after which the command asks no other master.
fn decided(decision: Result<()>) -> Reply {
    decision.map_err(|refusal| Failure::new(Reason::Conflict, refusal))?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn status(State(routes): State<Arc<Routes>>, mut parts: Parts) -> Reply {
    routes.permit(&mut parts, Permission::GetPath).await?;
    Ok(Json(routes.upgrades.status().await?).into_response())
}

async fn decide(State(routes): State<Arc<Routes>>, request: Request) -> Reply {
    let request = routes.read_from_administrator(request, REQUEST_BYTES_MAX).await?;
    decided(routes.upgrades.decide(&request).await?)
}

async fn order(State(routes): State<Arc<Routes>>, request: Request) -> Reply {
    let (parts, body) = request.into_parts();
    let node = routes.upgrades.service.calling_node_name(&parts.extensions)?;
    let report: Option<Report> = read(body, REPORT_BYTES_MAX).await.map_err(Failure::bad_request)?;
    let order = order_for(routes.upgrades.store(), &Service::Node(node), report.as_ref()).await?;
    Ok(Json(order).into_response())
}

async fn rollout_status(State(routes): State<Arc<Routes>>, mut parts: Parts) -> Reply {
    routes.permit(&mut parts, Permission::GetPath).await?;
    Ok(Json(routes.upgrades.rollout_status().await?).into_response())
}

async fn decide_rollout(State(routes): State<Arc<Routes>>, request: Request) -> Reply {
    let request = routes.read_from_administrator(request, REQUEST_BYTES_MAX).await?;
    decided(routes.upgrades.decide_rollout(&request).await?)
}

async fn rollout_order(State(routes): State<Arc<Routes>>, request: Request) -> Reply {
    let (parts, body) = request.into_parts();
    let node = Service::Node(routes.upgrades.service.calling_node_name(&parts.extensions)?);
    let report: Option<rollout::Report> = read(body, REPORT_BYTES_MAX).await.map_err(Failure::bad_request)?;
    Ok(Json(routes.upgrades.order_with_settings(&node, report.as_ref()).await?).into_response())
}

async fn overview(State(routes): State<Arc<Routes>>, mut parts: Parts) -> Reply {
    routes.permit(&mut parts, Permission::Administrator).await?;
    Ok(Json(routes.upgrades.overview(parts.uri.query()).await?).into_response())
}

async fn change_settings(State(routes): State<Arc<Routes>>, request: Request) -> Reply {
    let changes = routes.read_from_administrator(request, settings::BYTES_MAX).await?;
    decided(routes.upgrades.change_settings(&changes, Author::Administrator).await?)
}

async fn upload(State(routes): State<Arc<Routes>>, Path(digest): Path<String>, request: Request) -> Reply {
    let (mut parts, body) = request.into_parts();
    routes.permit(&mut parts, Permission::Administrator).await?;
    let digest = Digest::try_from(digest).map_err(Failure::bad_request)?;
    let mut pieces = body.into_data_stream().map_err(anyhow::Error::from);
    match Programs::of(&routes.upgrades.dir).receive(&digest, &mut pieces).await {
        Ok(()) => Ok(StatusCode::NO_CONTENT.into_response()),
        Err(ReceiveError::Transfer(error)) => Err(Failure::bad_request(error)),
        Err(ReceiveError::Disk(error)) => {
            // A client that is still sending would see a broken connection instead of the reason.
            timeout(DISCARD_TIMEOUT, pieces.try_for_each(|_| std::future::ready(Ok(())))).await.ok();
            Err(error.into())
        }
    }
}

async fn download(State(routes): State<Arc<Routes>>, Path(digest): Path<String>, mut parts: Parts) -> Reply {
    if routes.upgrades.service.calling_node_name(&parts.extensions).is_err() {
        let user = parts.extensions.get::<Arc<UserInfo>>();
        let is_tie_breaker = user.is_some_and(|user| user.in_group(tie_breaker::GROUP));
        let needed = if is_tie_breaker { Permission::Authenticated } else { Permission::Administrator };
        routes.permit(&mut parts, needed).await?;
    }
    let digest = Digest::try_from(digest).map_err(Failure::bad_request)?;
    let turn = routes.downloads.clone().try_acquire_owned().ok().context("it is sending to others")?;
    let pieces = programs::read(&Programs::of(&routes.upgrades.dir).path(&digest)).await;
    Ok(body_holding(turn, pieces.context("it does not have the binary")?).into_response())
}

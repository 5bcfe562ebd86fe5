//! `/metrics`, `/health` and the gRPC health check on the client port.

use std::{convert::Infallible, sync::Arc};

use futures_util::{StreamExt, stream};
use http::{Request, Response, StatusCode, header::CONTENT_TYPE};
use prometheus_client::{encoding::text::encode, registry::Registry};
use proto::{
    etcdserverpb::AlarmType,
    healthpb::{HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus, health_server::Health},
};
use tonic::{Status, service::Routes};
use tower::service_fn;

use super::{Replies, Reply, Service};
use crate::member::store::Store;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Adds the paths.
pub(super) fn routes(mut routes: Routes, store: &Store) -> Routes {
    let mut registry = Registry::default();
    store.register_metrics(&mut registry);
    let (registry, store) = (Arc::new(registry), store.clone());
    let metrics = service_fn(move |_: Request<_>| {
        let answer = metrics(&registry);
        async move { Ok::<_, Infallible>(answer) }
    });
    let health = service_fn(move |request: Request<_>| {
        let (store, asked) = (store.clone(), Asked::of(&request));
        async move { Ok::<_, Infallible>(answer(health(&store, asked).await)) }
    });
    let router = std::mem::take(routes.axum_router_mut());
    *routes.axum_router_mut() = router.route_service("/metrics", metrics).route_service("/health", health);
    routes
}

fn metrics(registry: &Registry) -> Response<String> {
    let mut text = String::new();
    let encoded = encode(&mut text, registry);
    let mut response = Response::new(text);
    response.headers_mut().insert(CONTENT_TYPE, http::HeaderValue::from_static(OPEN_METRICS));
    if encoded.is_err() {
        *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
    }
    response
}

/// What a probe wants to know, as kubeadm's write it: `/health?exclude=NOSPACE&serializable=true`.
#[derive(Clone, Copy)]
struct Asked {
    /// This member's own state will do.
    serializable: bool,
    /// A full disk is no reason to restart anything.
    excludes_space: bool,
}

impl Asked {
    fn of<B>(request: &Request<B>) -> Self {
        let asks = |what: &str| request.uri().query().is_some_and(|query| query.split('&').any(|part| part == what));
        Self { serializable: asks("serializable=true"), excludes_space: asks("exclude=NOSPACE") }
    }
}

/// The reason why the member is not healthy, in etcd's words.
async fn health(store: &Store, asked: Asked) -> Result<(), String> {
    let counts = |alarm: &AlarmType| !(asked.excludes_space && *alarm == AlarmType::Nospace);
    if let Some(alarm) = store.view().alarms().iter().map(|member| member.alarm()).find(counts) {
        return Err(format!("ALARM {}", alarm.as_str_name()));
    }
    if asked.serializable {
        return Ok(());
    }
    if store.leadership().borrow().leader.is_none() {
        return Err("RAFT NO LEADER".to_owned());
    }
    store.read_index().await.map(drop).map_err(|error| format!("RANGE ERROR:{error}"))
}

fn answer(health: Result<(), String>) -> Response<String> {
    let healthy = health.is_ok();
    let reason = health.err().unwrap_or_default();
    let mut response = Response::new(format!(r#"{{"health":"{healthy}","reason":"{reason}"}}"#));
    if !healthy {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    response
}

/// A member that runs serves, with a leader or without: it holds requests until there is one.
#[tonic::async_trait]
impl Health for Service {
    async fn check(&self, request: tonic::Request<HealthCheckRequest>) -> Reply<HealthCheckResponse> {
        match status(&request.into_inner()) {
            ServingStatus::ServiceUnknown => Err(Status::not_found("unknown service")),
            status => Ok(tonic::Response::new(HealthCheckResponse { status: status.into() })),
        }
    }

    type WatchStream = Replies<HealthCheckResponse>;

    async fn watch(&self, request: tonic::Request<HealthCheckRequest>) -> Reply<Self::WatchStream> {
        let now = HealthCheckResponse { status: status(&request.into_inner()).into() };
        // Nothing changes until the connection ends.
        Ok(tonic::Response::new(stream::iter([Ok(now)]).chain(stream::pending()).boxed()))
    }
}

fn status(request: &HealthCheckRequest) -> ServingStatus {
    if request.service.is_empty() { ServingStatus::Serving } else { ServingStatus::ServiceUnknown }
}

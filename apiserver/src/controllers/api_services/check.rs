//! Checks one aggregated server, and fetches its discovery and OpenAPI documents.

use std::{sync::Arc, time::Duration};

use apimachinery::view::{View as _, core::v1::Service};
use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, header};
use serde_json::value::RawValue;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::publish;
use crate::{
    discovery::{openapi, version_path},
    remote::aggregation::{Backend, Spec, Verdict, front_proxy},
    remote::service_dialer::DialError,
    request::user::{MASTERS, UserInfo},
    server::Server,
};

/// How often the Service and its endpoints are looked up in the local replica.
const TICK: Duration = Duration::from_secs(1);
/// How often a server is asked that passed its last check.
const PERIOD: Duration = Duration::from_secs(10);
/// One failure may be that of a pod that is just going away.
const ATTEMPTS: usize = 2;
const TIMEOUT: Duration = Duration::from_secs(5);
const OPENAPI_PERIOD: Duration = Duration::from_secs(60);
const OPENAPI_TIMEOUT: Duration = Duration::from_secs(30);
const DOCUMENT_BYTES_MAX: usize = 16 << 20;

/// Works until the backend is retired.
pub(super) async fn run(server: Arc<Server>, backend: Arc<Backend>) {
    let (available, is_available) = watch::channel(false);
    let both = async {
        tokio::join!(keep_checking(&server, &backend, &available), keep_openapi(&server, &backend, is_available));
    };
    backend.retired.run_until_cancelled(both).await;
}

async fn keep_checking(server: &Server, backend: &Backend, available: &watch::Sender<bool>) {
    let mut passed_at: Option<Instant> = None;
    loop {
        let result = match backend.client.check_endpoints() {
            Err(error) => Some(Err(explain(server, &backend.spec, &error))),
            Ok(()) if passed_at.is_some_and(|at| at.elapsed() < PERIOD) => None,
            Ok(()) => Some(discover(backend).await),
        };
        if let Some(result) = result {
            let passed = result.is_ok();
            passed_at = passed.then(Instant::now);
            if record(server, backend, result) {
                publish(server);
            }
            available.send_if_modified(|known| std::mem::replace(known, passed) != passed);
        }
        if timeout(TICK, backend.wake.notified()).await.is_ok() {
            passed_at = None;
        }
    }
}

/// Keeps the result of a check; true if it is news.
fn record(server: &Server, backend: &Backend, result: Result<Bytes, Verdict>) -> bool {
    let mut state = backend.state.lock();
    let (verdict, resources) = match result {
        Ok(resources) => (Verdict::passed(), resources),
        Err(verdict) => (verdict, state.remote.resources.clone()),
    };
    if state.verdict.as_ref() == Some(&verdict) && state.remote.resources == resources {
        return false;
    }
    if state.remote.is_current && !verdict.is_available() {
        let api = version_path(&backend.spec.group, &backend.spec.version);
        tracing::warn!(api, reason = verdict.reason, why = verdict.message, "an aggregated API is unavailable");
        server.metrics.api_service_failed(format!("{}.{}", backend.spec.version, backend.spec.group), verdict.reason);
        // A server that hangs, or whose node is dead, closes no connections.
        std::mem::replace(&mut state.requests, backend.retired.child_token()).cancel();
    }
    state.remote.is_current = verdict.is_available();
    state.remote.resources = resources;
    state.verdict = Some(verdict);
    true
}

/// Why the Service leads nowhere, in Kubernetes' words.
fn explain(server: &Server, spec: &Spec, error: &DialError) -> Verdict {
    let Spec { namespace, service, port, .. } = spec;
    let about = format!("service/{service} in {namespace:?}");
    let mut has_slices = false;
    server.storage.visit_local_containing("discovery.k8s.io", "endpointslices", namespace, service, |_, slice| {
        has_slices = slice.header().label("kubernetes.io/service-name") == Some(service.as_str());
        !has_slices
    });
    let (reason, message) = match error {
        DialError::NoService(_) => ("ServiceNotFound", format!("{about} is not present")),
        DialError::NoPort(..) => ("ServicePortError", format!("{about} is not listening on port {port}")),
        _ if !has_slices => ("EndpointsNotFound", format!("cannot find endpointslices for {about}")),
        _ => {
            let object = server.storage.local_object(Service::TYPE, "", "services", namespace, service);
            let ports = Service::of(object.as_ref()).spec().ports();
            let name = ports.iter().find(|one| one.port() == i64::from(*port)).unwrap_or_default().name();
            ("MissingEndpoints", format!("endpointslices for {about} have no addresses with port name {name:?}"))
        }
    };
    Verdict { reason, message }
}

/// The version's discovery document.
async fn discover(backend: &Backend) -> Result<Bytes, Verdict> {
    let path = version_path(&backend.spec.group, &backend.spec.version);
    let url = format!("https://{}{path}", backend.client.authority());
    let mut why = String::new();
    for _ in 0..ATTEMPTS {
        why = match get(backend, &path, None, TIMEOUT).await {
            Ok(response) if response.status().is_success() => return Ok(response.into_body()),
            Ok(response) => format!("bad status from {url}: {}", response.status().as_u16()),
            Err(error) => error,
        };
    }
    Err(Verdict { reason: "FailedDiscoveryCheck", message: format!("failing or missing response from {url}: {why}") })
}

/// Asks as the user that Kubernetes' aggregator is.
async fn get(
    backend: &Backend,
    path: &str,
    tag: Option<&HeaderValue>,
    limit: Duration,
) -> Result<Response<Bytes>, String> {
    let request = Request::get(path).header(header::ACCEPT, "application/json").body(Bytes::new());
    let mut request = request.map_err(|error| error.to_string())?;
    request.headers_mut().extend(tag.map(|tag| (header::IF_NONE_MATCH, tag.clone())));
    let user = UserInfo::new("system:kube-aggregator", [MASTERS]);
    front_proxy::identify(request.headers_mut(), &user).map_err(|error| error.to_string())?;
    match timeout(limit, Box::pin(backend.client.fetch(request, DOCUMENT_BYTES_MAX))).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no response within {} s", limit.as_secs())),
    }
}

/// Fetches both documents when the server becomes available, and periodically while it is.
async fn keep_openapi(server: &Server, backend: &Backend, mut available: watch::Receiver<bool>) {
    let root = version_path(&backend.spec.group, &backend.spec.version);
    let v3_path = format!("/openapi/v3{root}");
    let (mut v2_tag, mut v3_tag) = (None, None);
    while available.wait_for(|available| *available).await.is_ok() {
        let v2 = refresh(backend, "/openapi/v2", &mut v2_tag).await;
        let v3 = refresh(backend, &v3_path, &mut v3_tag).await;
        let failed = v2.is_err() || v3.is_err();
        if let Ok(Some(document)) = v2 {
            let part = openapi::remote::extract(&document, &root);
            if part.is_none() && !document.is_empty() {
                tracing::warn!(api = root, "the OpenAPI v2 document of an aggregated API is invalid, and is left out");
            }
            backend.state.lock().remote.openapi_v2 = part.unwrap_or_default().into();
        }
        if let Ok(Some(document)) = v3 {
            let is_object = serde_json::from_slice::<&RawValue>(&document).is_ok_and(|it| it.get().starts_with('{'));
            let document = is_object.then(|| Arc::new(openapi::Generated::received(document)));
            backend.state.lock().remote.openapi_v3 = document;
        }
        publish(server);
        tokio::select! {
            () = sleep(if failed { PERIOD } else { OPENAPI_PERIOD }) => {}
            _ = available.changed() => {}
        }
    }
}

/// The document if it may have changed; empty if the server has none.
async fn refresh(backend: &Backend, path: &str, tag: &mut Option<HeaderValue>) -> Result<Option<Bytes>, String> {
    let response = get(backend, path, tag.as_ref(), OPENAPI_TIMEOUT).await;
    let result = response.and_then(|response| match response.status() {
        StatusCode::NOT_MODIFIED => Ok(None),
        StatusCode::NOT_FOUND => {
            *tag = None;
            Ok(Some(Bytes::new()))
        }
        StatusCode::OK => {
            *tag = response.headers().get(header::ETAG).cloned();
            Ok(Some(response.into_body()))
        }
        other => Err(format!("bad status {other}")),
    });
    result
        .inspect_err(|error| tracing::debug!(server = backend.client.authority(), path, error, "cannot fetch OpenAPI"))
}

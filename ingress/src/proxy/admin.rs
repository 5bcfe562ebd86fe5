//! The admin port: `/healthz`, `/readyz`, `/metrics`, and the ACME challenges, by which a master sees that they have arrived.

use std::{
    convert::Infallible,
    future::ready,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use http::{HeaderValue, Method, Request, Response, StatusCode, header::CONTENT_TYPE};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::{net::TcpListener, task::JoinSet};

use super::{Shared, listener};

const CONNECTIONS_MAX: usize = 256;
/// For a connection, which serves one request.
const TIMEOUT: Duration = Duration::from_secs(5);
const BUFFER_BYTES_MAX: usize = 16 << 10;
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

pub(super) async fn serve(socket: TcpListener, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    loop {
        let (stream, _) = listener::accept(&socket).await;
        while connections.try_join_next().is_some() {}
        if connections.len() >= CONNECTIONS_MAX {
            connections.join_next().await;
        }
        let shared = Arc::clone(&shared);
        let service = service_fn(move |request: Request<Incoming>| {
            ready(Ok::<_, Infallible>(respond(request.uri().path(), &shared)))
        });
        let mut builder = http1::Builder::new();
        let connection =
            builder.keep_alive(false).max_buf_size(BUFFER_BYTES_MAX).serve_connection(TokioIo::new(stream), service);
        connections.spawn(tokio::time::timeout(TIMEOUT, connection));
    }
}

fn respond(path: &str, shared: &Shared) -> Response<String> {
    let (status, text) = match path {
        "/readyz" if shared.is_stopping.load(Ordering::Relaxed) => (StatusCode::SERVICE_UNAVAILABLE, "stopping"),
        "/readyz" if !shared.has_table.load(Ordering::Relaxed) => (StatusCode::SERVICE_UNAVAILABLE, "no routes yet"),
        "/readyz" | "/healthz" => (StatusCode::OK, "ok"),
        "/metrics" => match shared.metrics.text() {
            Ok(text) => {
                let mut response = Response::new(text);
                response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(OPEN_METRICS));
                return response;
            }
            Err(_) => (StatusCode::INTERNAL_SERVER_ERROR, "cannot encode the metrics"),
        },
        _ if shared.challenges.response(&Method::GET, path).is_some() => (StatusCode::OK, "ok"),
        _ => (StatusCode::NOT_FOUND, "not found"),
    };
    let mut response = Response::new(format!("{text}\n"));
    *response.status_mut() = status;
    response
}

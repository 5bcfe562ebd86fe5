//! The HTTP/2 server. It uses hyper directly, because tonic's layers would slow down every call.

use std::{convert::Infallible, pin::pin, time::Duration};

use futures_util::{FutureExt as _, Stream, StreamExt as _};
use http::Request;
use hyper::{body::Incoming, server::conn::http2::Builder, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::body::Body;

use crate::{
    env::{Routes, Subject},
    transport::listener::Connection,
};

/// Bytes in flight: a round trip of 10 ms at 10 Gbit/s.
pub(super) const WINDOW_BYTES: u32 = 12 << 20;
/// A silent connection is pinged after this time, and closed when the ping is not acknowledged.
const PING_AFTER: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns when there are no more connections, and those there were have ended. They take no more calls from the last one on.
pub(super) async fn serve(connections: impl Stream<Item = Connection>, routes: Routes, last_call: CancellationToken) {
    let (mut connections, served) = (pin!(connections), TaskTracker::new());
    while let Some(connection) = connections.next().await {
        served.spawn(serve_connection(connection, routes.clone(), last_call.clone()).boxed());
    }
    served.close();
    served.wait().await;
}

async fn serve_connection(connection: Connection, routes: Routes, last_call: CancellationToken) {
    // Only members are asked who they are.
    let member = Some(connection.subject().clone()).filter(|subject| matches!(subject, Subject::Member(_)));
    let service = service_fn(move |mut request: Request<Incoming>| {
        if let Some(member) = &member {
            request.extensions_mut().insert(member.clone());
        }
        routes.call(request.map(Body::new)).map(Ok::<_, Infallible>)
    });
    let mut served = pin!(
        Builder::new(TokioExecutor::new())
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            // As in etcd: a client has one connection for all of its calls and watches.
            .max_concurrent_streams(None)
            .max_local_error_reset_streams(None)
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_AFTER)
            .keep_alive_timeout(PING_TIMEOUT)
            .auto_date_header(false)
            .serve_connection(TokioIo::new(connection), service)
    );
    let ended = tokio::select! {
        biased;
        ended = &mut served => ended,
        () = last_call.cancelled() => {
            served.as_mut().graceful_shutdown();
            served.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection broke");
    }
}

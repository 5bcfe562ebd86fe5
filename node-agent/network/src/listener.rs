//! Accepts TCP connections for DNS and health checks.

use std::time::Duration;

use client::listener::Listener;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

/// Past this, a new connection displaces one of the address with the most.
const CONNECTIONS_MAX: usize = 512;
/// How long open connections may go on when the agent stops.
const DRAIN_LIMIT: Duration = Duration::from_secs(2);

/// Serves the short connections of callers that are all alike, until `shutdown`; then lets them end for a moment.
pub(crate) async fn accept<F>(port: TcpListener, shutdown: &CancellationToken, serve: impl Fn(TcpStream) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let mut listener = Listener::new(port, CONNECTIONS_MAX, CONNECTIONS_MAX);
    let serve = move |stream, _| serve(stream);
    while shutdown.run_until_cancelled(listener.step(&serve)).await.is_some() {}
    listener.drain(DRAIN_LIMIT).await;
}

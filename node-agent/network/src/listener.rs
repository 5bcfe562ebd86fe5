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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn small_responses_do_not_wait_for_acknowledgements() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (told, mut heard) = tokio::sync::mpsc::channel(1);
        let shutdown = CancellationToken::new();
        let serve = |stream: TcpStream| {
            let told = told.clone();
            async move { told.send(stream.nodelay().unwrap()).await.unwrap() }
        };
        let client = async {
            let _client = TcpStream::connect(address).await.unwrap();
            assert_eq!(heard.recv().await, Some(true));
            shutdown.cancel();
        };
        tokio::join!(accept(listener, &shutdown, serve), client);
    }
}

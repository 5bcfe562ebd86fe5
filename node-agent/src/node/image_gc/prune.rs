//! `kontiki image prune` asks the agent through a socket in its directory, since only the agent writes to its images.
//!
//! A connection is the request. The response is the bytes freed as a number, or else a message.

use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;

use super::{Context, collect_all};
use crate::base::socket;

const SOCKET: &str = "prune.sock";
const TIMEOUT: Duration = Duration::from_secs(600);
const RETRY: Duration = Duration::from_secs(5);

/// Asks the agent with this state directory to remove its unused images, and returns the bytes freed. It blocks.
pub fn prune_images(state_dir: &Path) -> io::Result<u64> {
    let mut stream = socket::connect(state_dir, SOCKET)?;
    stream.set_read_timeout(Some(TIMEOUT))?;

    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    response
        .parse()
        .map_err(|_| io::Error::other(if response.is_empty() { "the agent has stopped" } else { &response }))
}

/// Serves requests, one at a time. It never returns.
pub(crate) async fn serve(context: Arc<Context>) {
    loop {
        let Err(error) = serve_until_failure(&context).await;
        tracing::debug!(%error, "cannot serve {SOCKET}; retrying");
        tokio::time::sleep(RETRY).await;
    }
}

async fn serve_until_failure(context: &Context) -> io::Result<std::convert::Infallible> {
    let listener = socket::listen(&context.config.dir, SOCKET)?;
    loop {
        let (mut stream, _) = listener.accept().await?;
        let response = collect_all(context).await.map_or_else(|error| error.to_string(), |bytes| bytes.to_string());
        stream.write_all(response.as_bytes()).await.ok();
    }
}

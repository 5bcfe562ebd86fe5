//! Calls to a plugin's Unix socket. Each call has its own connection, so a plugin can restart at any time.

use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::Duration;

use prost::Message;
use rustix::fs::{Mode, OFlags};
use tokio::net::UnixStream;
use tonic::{Status, Streaming};

use super::Call;

const RESPONSE_MAX: usize = 1 << 20;
/// As the kubelet's. Some plugins list a device for each mebibyte of a GPU's memory.
const STREAMED_MAX: usize = 4 << 20;
const ORIGIN: &str = "http://localhost";
const USER_AGENT: &str = "kontiki";

pub(crate) async fn call<R: Message + Default + 'static>(
    socket: &Path,
    method: &str,
    request: &(impl Message + Clone + 'static),
    limit: Duration,
) -> Result<R, Status> {
    let exchange = async {
        let (origin, user_agent) = (ORIGIN, USER_AGENT);
        let call = Call { origin, method, user_agent, timeout: Some(limit), response_max: RESPONSE_MAX };
        call.send(connect(socket).await?, request.clone()).await
    };
    let late = |_| Status::deadline_exceeded(format!("no response within {} s", limit.as_secs()));
    tokio::time::timeout(limit, exchange).await.map_err(late)?
}

/// Calls a method that takes an empty request and responds for as long as the plugin runs.
pub(crate) async fn watch<R: Message + Default + 'static>(socket: &Path, method: &str) -> Result<Streaming<R>, Status> {
    let call = Call { origin: ORIGIN, method, user_agent: USER_AGENT, timeout: None, response_max: STREAMED_MAX };
    call.watch(connect(socket).await?, ()).await
}

/// Holds an idle connection until the plugin closes it.
pub(crate) async fn closed(stream: UnixStream) {
    if let Ok((_sender, connection)) = client_base::http2::open::<tonic::body::Body>(stream).await {
        connection.await.ok();
    }
}

/// A socket's address has at most 107 bytes, which a node's directory may exceed.
pub(crate) async fn connect(socket: &Path) -> Result<UnixStream, Status> {
    let unreachable = |error: std::io::Error| Status::unavailable(format!("{}: {error}", socket.display()));
    let file = rustix::fs::open(socket, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
    let file = file.map_err(|error| unreachable(error.into()))?;
    UnixStream::connect(format!("/proc/self/fd/{}", file.as_raw_fd())).await.map_err(unreachable)
}

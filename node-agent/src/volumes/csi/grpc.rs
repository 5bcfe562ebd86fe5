//! Calls to a driver's Unix socket. Each call has its own connection, so a driver can restart at any time.

use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::Duration;

use prost::Message;
use rustix::fs::{Mode, OFlags};
use tokio::net::UnixStream;
use tonic::Status;

use crate::grpc::Call;
pub(super) use crate::grpc::describe;

const RESPONSE_MAX: usize = 1 << 20;

pub(super) async fn call<R: Message + Default + 'static>(
    socket: &Path,
    method: &str,
    request: &(impl Message + Clone + 'static),
    limit: Duration,
) -> Result<R, Status> {
    let exchange = async {
        let unreachable = |error| Status::unavailable(format!("{}: {error}", socket.display()));
        let stream = connect(socket).await.map_err(unreachable)?;
        let (origin, user_agent) = ("http://localhost", "kontiki");
        let call = Call { origin, method, user_agent, timeout: Some(limit), response_max: RESPONSE_MAX };
        call.send(stream, request.clone()).await
    };
    let late = |_| Status::deadline_exceeded(format!("no response within {} s", limit.as_secs()));
    tokio::time::timeout(limit, exchange).await.map_err(late)?
}

/// A socket's address has at most 107 bytes, which a node's directory may exceed.
async fn connect(socket: &Path) -> std::io::Result<UnixStream> {
    let file = rustix::fs::open(socket, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    UnixStream::connect(format!("/proc/self/fd/{}", file.as_raw_fd())).await
}

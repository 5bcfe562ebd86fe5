//! Unary gRPC calls over a Unix socket. Each call has its own connection, so a driver can restart at any time.

use std::fmt;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::Request;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use rustix::fs::{Mode, OFlags};
use tokio::net::UnixStream;
use tokio::task::JoinSet;

const RESPONSE_MAX: usize = 1 << 20;
/// Of a driver's error message, in characters.
const MESSAGE_MAX: usize = 700;
const UNKNOWN: usize = 2;
pub(super) const INVALID_ARGUMENT: usize = 3;
const DEADLINE_EXCEEDED: usize = 4;
pub(super) const NOT_FOUND: usize = 5;
const UNAVAILABLE: usize = 14;
const CODES: &str = "OK Canceled Unknown InvalidArgument DeadlineExceeded NotFound AlreadyExists PermissionDenied \
                     ResourceExhausted FailedPrecondition Aborted OutOfRange Unimplemented Internal Unavailable DataLoss \
                     Unauthenticated";

/// Why a call failed.
#[derive(Debug)]
pub(super) struct Status {
    pub(super) code: usize,
    message: String,
}

impl Status {
    fn new(code: usize, message: impl fmt::Display) -> Self {
        Self { code, message: message.to_string() }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let code = CODES.split(' ').nth(self.code).unwrap_or("Unknown");
        write!(formatter, "rpc error: code = {code} desc = {}", self.message)
    }
}

pub(super) async fn call<R: Message + Default>(
    socket: &Path,
    method: &str,
    request: &impl Message,
    limit: Duration,
) -> Result<R, Status> {
    let response = tokio::time::timeout(limit, exchange(socket, method, request.encode_to_vec(), limit)).await;
    let late = |_| Status::new(DEADLINE_EXCEEDED, format!("no response within {} s", limit.as_secs()));
    R::decode(response.map_err(late)??).map_err(|error| Status::new(UNKNOWN, error))
}

/// A socket's address has at most 107 bytes, which a node's directory may exceed.
async fn connect(socket: &Path) -> std::io::Result<UnixStream> {
    let file = rustix::fs::open(socket, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    UnixStream::connect(format!("/proc/self/fd/{}", file.as_raw_fd())).await
}

async fn exchange(socket: &Path, method: &str, message: Vec<u8>, limit: Duration) -> Result<Bytes, Status> {
    let failed = |error: &dyn fmt::Display| Status::new(UNAVAILABLE, format!("{}: {error}", socket.display()));
    let stream = connect(socket).await.map_err(|error| failed(&error))?;
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(|error| failed(&error))?;
    // The connection ends with this function.
    let mut tasks = JoinSet::new();
    tasks.spawn(connection);
    let mut framed = vec![0];
    framed.extend(u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes());
    framed.extend(message);
    let request = Request::post(format!("http://localhost{method}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("grpc-timeout", format!("{}S", limit.as_secs()))
        .body(Full::new(Bytes::from(framed)))
        .map_err(|error| failed(&error))?;
    let (head, body) = sender.send_request(request).await.map_err(|error| failed(&error))?.into_parts();
    let body = Limited::new(body, RESPONSE_MAX).collect().await.map_err(|error| failed(&error))?;
    // A response without a message has its status in the head.
    let fields = body.trailers().unwrap_or(&head.headers);
    let field = |name: &str| fields.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    match field("grpc-status").parse::<usize>() {
        Ok(0) => {}
        Ok(code) => return Err(Status::new(code, percent_decode(field("grpc-message")))),
        Err(_) => return Err(failed(&"the response is not gRPC")),
    }
    let body = body.to_bytes();
    if body.len() < 5 || body[0] != 0 {
        return Err(Status::new(UNKNOWN, "the response has no uncompressed message"));
    }
    Ok(body.slice(5..))
}

fn percent_decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let byte = part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(byte.unwrap_or(b'%'));
        bytes.extend(&part.as_bytes()[if byte.is_some() { 2 } else { 0 }..]);
    }
    String::from_utf8_lossy(&bytes).chars().take(MESSAGE_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_reads_as_in_kubernetes() {
        let status = Status::new(16, percent_decode("100%25 full%0Acaf%C3%A9 5%"));
        assert_eq!(status.to_string(), "rpc error: code = Unauthenticated desc = 100% full\ncafé 5%");
    }
}

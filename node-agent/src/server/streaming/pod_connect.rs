//! `podConnect`: a Kontiki endpoint that connects a master to a pod's port, which the master cannot reach directly.
//!
//! Like probes, and unlike port-forward, it connects to the pod's address, so it cannot reach the pod's loopback
//! interface. If the caller cannot speak TLS to the pod, the agent does.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use axum::extract::{Path, Request, State};
use axum::http::{StatusCode, header};
use axum::response::Response;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use super::upgrade::switch_to;
use super::{Refusal, Streaming, no_pod};
use crate::pod::tls;

/// What the connection becomes: the bytes of a TCP connection, or those within TLS.
const TCP: &str = "kontiki-tcp";
const TLS: &str = "kontiki-tls";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn serve(
    State(streaming): State<Streaming>,
    Path((namespace, pod, port)): Path<(String, String, u16)>,
    request: Request,
) -> Result<Response, Refusal> {
    let (address, connection, protocol) = prepare(&streaming, &namespace, &pod, request)?;
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, connect(address, port, protocol)).await;
    let connected = connected.map_err(|_| Refusal(StatusCode::GATEWAY_TIMEOUT, "no response".to_owned()))?;
    let mut pod = connected.map_err(|error| Refusal(StatusCode::BAD_GATEWAY, error.to_string()))?;

    streaming.spawn(async move {
        let Ok(upgraded) = connection.await else { return };
        // How the connection ends is for its two sides to know.
        tokio::io::copy_bidirectional(&mut TokioIo::new(upgraded), &mut pod).await.ok();
    })?;
    Ok(switch_to(protocol))
}

async fn connect(address: IpAddr, port: u16, protocol: &str) -> io::Result<Box<dyn client::Socket>> {
    let tcp = TcpStream::connect((address, port)).await?;
    Ok(if protocol == TLS { Box::new(tls::connect(tcp, &address.to_string(), false).await?) } else { Box::new(tcp) })
}

/// The pod's address, the connection to the caller, and what it becomes.
fn prepare(
    streaming: &Streaming,
    namespace: &str,
    pod: &str,
    mut request: Request,
) -> Result<(IpAddr, OnUpgrade, &'static str), Refusal> {
    let required = || Refusal::bad_request(format!("Upgrade to {TCP} or {TLS} required"));
    let asked = request.headers().get(header::UPGRADE).ok_or_else(required)?;
    let protocol = [TCP, TLS].into_iter().find(|protocol| asked == protocol).ok_or_else(required)?;
    let connection = request.extensions_mut().remove::<OnUpgrade>().ok_or_else(required)?;
    let entry = streaming.pods.by_name(namespace, pod).ok_or_else(no_pod)?;
    let address = entry.status.pod_ip.as_deref().and_then(|address| address.parse().ok());
    let missing = || Refusal(StatusCode::SERVICE_UNAVAILABLE, format!("pod \"{pod}\" has no address yet"));
    Ok((address.ok_or_else(missing)?, connection, protocol))
}

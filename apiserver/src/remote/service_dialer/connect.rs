//! Opens one connection to an endpoint: TCP, directly or through an agent, then TLS and HTTP/1.1.

use std::{error::Error, io, net::IpAddr, time::Duration};

use axum::body::Body;
use http::{Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use tokio::{net::TcpStream, time::timeout};

use super::{Client, DialError, endpoints::Endpoint, join, pool::Sender, read, tls};
use crate::config::dialer::Connection;

const AGENT_PORT: u16 = 10250;
/// The agent's protocol for a plain TCP stream to a pod. Its TLS variant verifies no certificate.
const AGENT_TCP: &str = "kontiki-tcp";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest error message read from an agent.
const MESSAGE_MAX: usize = 4096;

/// An error with its causes.
pub(super) fn failed(error: &(dyn Error + 'static)) -> DialError {
    let causes = std::iter::successors(Some(error), |&error| error.source());
    DialError::Failed(causes.map(ToString::to_string).collect::<Vec<_>>().join(": "))
}

impl Client {
    pub(super) async fn connect(&self, endpoint: &Endpoint) -> Result<Sender, DialError> {
        let address = join(&endpoint.host, endpoint.port);
        let unreachable = |reason: String| DialError::Failed(format!("dial tcp {address}: {reason}"));
        let connect = async {
            let tcp = match &endpoint.pod {
                Some(pod) => {
                    let path = format!("/podConnect/{}/{}/{}", pod.namespace, pod.name, endpoint.port);
                    let through = |error| format!("through the agent of node {}: {error}", pod.node);
                    self.through_agent(&pod.node, &path).await.map_err(through)
                }
                None => direct(endpoint).await.map_err(|error| match error.kind() {
                    io::ErrorKind::ConnectionRefused => "connect: connection refused".to_owned(),
                    _ => error.to_string(),
                }),
            };
            let tcp = tcp.map_err(unreachable)?;
            let settings = self.settings()?;
            if settings.is_plain {
                return self.handshake(tcp).await;
            }
            let secured = settings.connector.connect(settings.name.clone(), tcp).await;
            self.handshake(Box::new(secured.map_err(|error| tls::explain(&error))?)).await
        };
        timeout(CONNECT_TIMEOUT, connect).await.map_err(|_| unreachable("i/o timeout".to_owned()))?
    }

    async fn through_agent(&self, node: &str, path: &str) -> Result<Box<dyn Connection>, DialError> {
        let address = self.node_address(node);
        let address = address.ok_or_else(|| DialError::Failed("the node has no internal address".to_owned()))?;
        let io = self.dialer.nodes.connect(node, address, AGENT_PORT).await.map_err(|error| failed(&error))?;
        let request = Request::get(path).header(header::HOST, node).header(header::CONNECTION, "Upgrade");
        let request = request.header(header::UPGRADE, AGENT_TCP).body(Body::empty()).map_err(|error| failed(&error))?;
        let mut sender = self.handshake(io).await?;
        let response = sender.send_request(request).await.map_err(|error| failed(&error))?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            let response = read(response, MESSAGE_MAX, &self.large_reads).await?;
            return Err(DialError::Failed(String::from_utf8_lossy(response.body()).trim().to_owned()));
        }
        let upgraded = hyper::upgrade::on(response).await.map_err(|error| failed(&error))?;
        Ok(Box::new(TokioIo::new(upgraded)))
    }

    fn node_address(&self, node: &str) -> Option<IpAddr> {
        kontiki_api::node_network::agent_address(&self.dialer.storage.local_json("", "nodes", "", node)?)
    }

    /// The connection's task ends when the sender is dropped and no response is being read.
    async fn handshake(&self, io: Box<dyn Connection>) -> Result<Sender, DialError> {
        client_base::http1::handshake_tracked(io, &self.dialer.tasks).await.map_err(|error| failed(&error))
    }
}

async fn direct(endpoint: &Endpoint) -> io::Result<Box<dyn Connection>> {
    let tcp = TcpStream::connect((endpoint.host.as_str(), endpoint.port)).await?;
    tcp.set_nodelay(true)?;
    Ok(Box::new(tcp))
}

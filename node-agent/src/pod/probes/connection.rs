//! Opens the connection of a probe or hook, from the node's network.

use std::fmt;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Container;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use crate::pod::tls;

pub(super) const USER_AGENT_NAME: &str = concat!("kube-probe/1.37 kontiki/", env!("CARGO_PKG_VERSION"));

/// An address or a name, and a port.
#[derive(Debug)]
pub(super) struct Endpoint {
    pub(super) host: String,
    pub(super) port: u16,
}

impl Endpoint {
    /// Without a `host` it is the pod; `port` may name one of the container's.
    pub(super) fn of(
        host: Option<&str>,
        port: &IntOrString,
        container: &Container,
        pod: Option<IpAddr>,
    ) -> Result<Self, String> {
        let number = match port {
            IntOrString::Int(number) => *number,
            IntOrString::String(name) => {
                let named = container.ports.iter().flatten().find(|port| port.name.as_ref() == Some(name));
                let number = named.map(|port| port.container_port).or_else(|| name.parse().ok());
                number.ok_or_else(|| format!("the container has no port named {name:?}"))?
            }
        };
        let port = u16::try_from(number).map_err(|_| format!("invalid port number: {number}"))?;
        let host = match host.filter(|host| !host.is_empty()) {
            Some(host) => host.to_owned(),
            None => pod.ok_or("the pod has no address")?.to_string(),
        };
        Ok(Self { host, port })
    }

    pub(super) async fn connect(
        &self,
        with_tls: bool,
        for_http2: bool,
    ) -> Result<Either<TcpStream, TlsStream<TcpStream>>, String> {
        let tcp = TcpStream::connect((self.host.as_str(), self.port)).await.map_err(|error| match error.kind() {
            std::io::ErrorKind::ConnectionRefused => format!("dial tcp {self}: connect: connection refused"),
            _ => format!("dial tcp {self}: {error}"),
        })?;
        if !with_tls {
            return Ok(Either::Left(tcp));
        }
        let tls = tls::connect(tcp, &self.host, for_http2).await;
        tls.map(Either::Right).map_err(|error| format!("TLS with {self}: {error}"))
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

//! Opens connections from a master to a node agent.

use std::{io, net::IpAddr, sync::Arc, time::Duration};

use async_trait::async_trait;
use parking_lot::RwLock;
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::TlsConnector;

const CONNECT: Duration = Duration::from_secs(10);

/// A connection to an agent.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// Opens connections to agents, secured and with the agent's identity checked.
#[async_trait]
pub trait NodeDialer: Send + Sync {
    /// Connects to `port` of the node `name`, which says it has this address.
    async fn connect(&self, name: &str, address: IpAddr, port: u16) -> io::Result<Box<dyn Connection>>;

    /// Whether the node is known to be behind NAT. Its address then leads nowhere, or to another machine.
    fn is_behind_nat(&self, _name: &str) -> bool {
        false
    }
}

/// Connects straight to the node's address, with this server's kubelet-client certificate.
#[derive(Clone)]
pub struct DirectDialer {
    tls: Arc<RwLock<TlsConnector>>,
}

impl DirectDialer {
    /// A dialer that presents and checks the certificates of `tls`.
    pub fn new(tls: Arc<rustls::ClientConfig>) -> Self {
        Self { tls: Arc::new(RwLock::new(tls.into())) }
    }

    /// Presents and checks other certificates from now on, for new connections.
    pub fn set_tls(&self, tls: Arc<rustls::ClientConfig>) {
        *self.tls.write() = tls.into();
    }

    /// Secures a connection that leads to the agent of the node `name`. It sets no deadline.
    pub async fn handshake(&self, name: &str, io: impl Connection + 'static) -> io::Result<Box<dyn Connection>> {
        // The certificate is checked against the node's name: its address may change, and another may get it.
        let server = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        let connector = self.tls.read().clone();
        Ok(Box::new(connector.connect(server, io).await?))
    }
}

#[async_trait]
impl NodeDialer for DirectDialer {
    async fn connect(&self, name: &str, address: IpAddr, port: u16) -> io::Result<Box<dyn Connection>> {
        let connect = async {
            let tcp = TcpStream::connect((address, port)).await?;
            tcp.set_nodelay(true)?;
            self.handshake(name, tcp).await
        };
        timeout(CONNECT, connect).await?
    }
}

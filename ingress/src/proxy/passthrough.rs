//! TLS passthrough: reads the server name of a handshake, and joins the client to a backend that ends TLS itself.

use std::{io, sync::Arc};

use http::{HeaderValue, Method, Request, StatusCode, header::HOST};
use rustls::server::{Accepted, Acceptor};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::{
    connection::Client,
    exchange::{Exchange, Refusal},
    forward::{Delivery, INVALID_BACKEND},
    request::FORBIDDEN,
    routes::{Action, Rule},
};

const HELLO_BYTES_MAX: usize = 64 << 10;
const BROKEN: Refusal = Refusal(StatusCode::OK, "the connection broke");

/// A connection that goes to the backend of `rule`.
pub(super) struct Tunnel {
    pub(super) stream: TcpStream,
    /// All that was read from it.
    pub(super) hello: Vec<u8>,
    pub(super) name: String,
    pub(super) rule: Arc<Rule>,
}

/// The ClientHello, parsed and as it was read.
pub(super) async fn read_hello(stream: &mut TcpStream) -> io::Result<(Accepted, Vec<u8>)> {
    let (mut acceptor, mut hello) = (Acceptor::default(), Vec::with_capacity(2048));
    loop {
        let known = hello.len();
        if known >= HELLO_BYTES_MAX || stream.read_buf(&mut hello).await? == 0 {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "no complete ClientHello"));
        }
        let mut new = &hello[known..];
        while !new.is_empty() && acceptor.read_tls(&mut new)? > 0 {}
        if let Some(accepted) = acceptor.accept().map_err(|(error, _)| io::Error::other(error))? {
            return Ok((accepted, hello));
        }
    }
}

impl Tunnel {
    /// The log and the metrics show the connection as one request with the method CONNECT.
    pub(super) async fn serve(self, client: &Arc<Client>) {
        let (mut request, ()) = Request::new(()).into_parts();
        request.method = Method::CONNECT;
        request.headers.extend(HeaderValue::try_from(&self.name).ok().map(|name| (HOST, name)));
        let mut exchange = Exchange::begin(Arc::clone(client), client.origin.clone(), &request);
        (exchange.source, exchange.status) = (Some(Arc::clone(&self.rule.source)), StatusCode::OK.as_u16());
        if let Err(Refusal(status, reason)) = self.join(&mut exchange).await {
            (exchange.status, exchange.error) = (status.as_u16(), Some(reason));
        }
    }

    async fn join(mut self, exchange: &mut Exchange) -> Result<(), Refusal> {
        let handling = self.rule.handling.as_ref().filter(|it| it.admits(exchange.origin.address)).ok_or(FORBIDDEN)?;
        let Action::Forward(how) = &handling.action else { return Err(INVALID_BACKEND) };
        let backend = how.backends.choose().ok_or(INVALID_BACKEND)?;
        let (shared, service) = (&*exchange.client.shared, backend.service.as_deref().ok_or(INVALID_BACKEND)?);
        let delivery = Delivery { shared, connect_timeout: how.connect_timeout, service, protocol: backend.protocol };
        let mut backend = delivery.open_any(&mut exchange.endpoint).await?;
        backend.write_all(&std::mem::take(&mut self.hello)).await.map_err(|_| BROKEN)?;
        (_, exchange.bytes) =
            tokio::io::copy_bidirectional(&mut self.stream, &mut backend).await.map_err(|_| BROKEN)?;
        Ok(())
    }
}

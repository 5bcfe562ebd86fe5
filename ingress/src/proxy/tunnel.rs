//! Connections that the proxy joins to a backend without reading them: those of TCP routes, and TLS by server name.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use http::{HeaderValue, Method, Request, StatusCode, header::HOST};
use rustls::server::{Accepted, Acceptor};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use super::{
    Stream,
    connection::{Client, lasts},
    exchange::{Exchange, Refusal},
    forward::{Delivery, HANDSHAKE_FAILED, INVALID_BACKEND},
    request::FORBIDDEN,
    routes::{Action, Guard, Rule},
};

const HELLO_BYTES_MAX: usize = 64 << 10;
const BUFFER_BYTES: usize = 8 << 10;
const BROKEN: Refusal = Refusal(StatusCode::OK, "the connection broke");
const IDLE: Refusal = Refusal(StatusCode::OK, "the connection was idle for too long");

/// A connection that goes to the backend of `rule`.
pub(super) struct Tunnel {
    pub(super) stream: Stream,
    /// All that was read from it, if its TLS passes through.
    pub(super) hello: Vec<u8>,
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
        match acceptor.accept() {
            Ok(Some(accepted)) => return Ok((accepted, hello)),
            Ok(None) => {}
            Err((error, mut alert)) => {
                // A client that speaks no TLS could not read an alert.
                let mut bytes = Vec::new();
                if hello.first() == Some(&u8::from(rustls::ContentType::Handshake)) {
                    alert.write_all(&mut bytes)?;
                }
                stream.write_all(&bytes).await?;
                return Err(io::Error::other(error));
            }
        }
    }
}

impl Tunnel {
    /// The log and the metrics show the connection as one request with the method CONNECT.
    pub(super) async fn serve(self, client: &Arc<Client>) {
        let (mut request, ()) = Request::new(()).into_parts();
        request.method = Method::CONNECT;
        request.headers.extend(HeaderValue::try_from(&client.server_name).ok().map(|name| (HOST, name)));
        let mut exchange = Exchange::begin(Arc::clone(client), client.origin.clone(), &request);
        let source = Some(Arc::clone(&self.rule.source)).filter(|source| !source.name.is_empty());
        (exchange.source, exchange.status) = (source, StatusCode::OK.as_u16());
        if let Err(Refusal(status, reason)) = self.join(&mut exchange).await {
            (exchange.status, exchange.error) = (status.as_u16(), Some(reason));
        }
    }

    async fn join(self, exchange: &mut Exchange) -> Result<(), Refusal> {
        let Self { stream, hello, rule } = self;
        let handling = rule.handling.as_ref().filter(|it| it.admits(exchange.origin.address)).ok_or(FORBIDDEN)?;
        let how = match &handling.action {
            Action::Forward(how) => how,
            Action::Respond(status) => return Err(Refusal(*status, "no route takes the connection")),
            Action::Redirect(_) => return Err(INVALID_BACKEND),
        };
        let delivery = Delivery::to(&exchange.client.shared, how, how.backends.choose().ok_or(INVALID_BACKEND)?)?;
        let backend = delivery.open_any(&mut exchange.endpoint).await?;
        let mut backend = match delivery.tls.filter(|_| hello.is_empty()) {
            Some(tls) => timeout(how.connect_timeout, tls.connect(backend))
                .await
                .ok()
                .and_then(Result::ok)
                .ok_or(HANDSHAKE_FAILED)?,
            None => Stream::Left(backend),
        };
        backend.write_all(&hello).await.map_err(|_| BROKEN)?;
        drop(hello);

        let ((from_client, to_client), (from_backend, to_backend)) =
            (tokio::io::split(stream), tokio::io::split(backend));
        let (sent, received) = (AtomicU64::new(0), AtomicU64::new(0));
        let both =
            async { tokio::try_join!(copy(from_client, to_backend, &sent), copy(from_backend, to_client, &received)) };
        // An Ingress's timeout is meant for requests.
        let idle = how.idle_timeout.filter(|_| !matches!(rule.stream_guard(), Some(Guard::Passthrough)));
        let progress = || Some(sent.load(Ordering::Relaxed) + received.load(Ordering::Relaxed));
        let result = tokio::select! {
            result = both => result.map(drop).map_err(|_| BROKEN),
            () = lasts(idle.unwrap_or_default(), progress), if idle.is_some() => Err(IDLE),
        };
        exchange.bytes = received.into_inner();
        result
    }
}

/// Passes on the end of one direction too, while the other goes on.
async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, bytes: &AtomicU64) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let length = from.read(&mut buffer).await?;
        if length == 0 {
            return to.shutdown().await;
        }
        to.write_all(&buffer[..length]).await?;
        to.flush().await?;
        bytes.fetch_add(length as u64, Ordering::Relaxed);
    }
}

//! Kubernetes API loads on ConfigMaps, pods and a custom resource.
//!
//! Each client has its own HTTP/1.1 connection with mutual TLS, and one request in flight.

mod clients;
mod kinds;

use std::{net::SocketAddr, time::Duration};

use anyhow::Result;
use bytes::Bytes;
use clap::ValueEnum;
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::{io::BufReader, net::TcpStream};
use tokio_rustls::{TlsConnector, client::TlsStream};

pub(crate) use self::kinds::pod;
pub use self::{clients::Clients, kinds::Kind};
use crate::load::{Figures, digits};

/// Connections of a load, as in the figures of kube-apiserver.
pub const CONNECTIONS: usize = 16;
/// Objects of a kind that are read, listed and changed.
pub const OBJECTS: u64 = 500;
/// Where the ConfigMaps are.
pub const COLLECTION: &str = "/api/v1/namespaces/default/configmaps";
/// What is asked for, if nothing else is.
pub const JSON: &str = "application/json";
/// What a ConfigMap of the load holds.
const DATA_BYTES: usize = 1024;

/// Where an API server listens, and how it is spoken to.
#[derive(Clone)]
pub struct Endpoint {
    /// Its address.
    pub address: SocketAddr,
    /// The client's certificate and whom it trusts.
    pub tls: TlsConnector,
}

impl Endpoint {
    /// Opens a connection.
    ///
    /// # Errors
    /// When the server cannot be reached or is not who it should be.
    pub async fn connect(&self) -> Result<Connection> {
        let tcp = TcpStream::connect(self.address).await?;
        tcp.set_nodelay(true)?;
        // rustls asks the kernel for 4 KiB at a time: for long answers that is much of what the generator does.
        let tcp = BufReader::with_capacity(64 * 1024, tcp);
        let stream = self.tls.connect(ServerName::try_from("kubernetes")?, tcp).await?;
        let (sender, wire) = http1::handshake(TokioIo::new(stream)).await?;
        Ok(Connection { sender, wire })
    }
}

/// A connection to an API server.
///
/// Who asks moves the bytes too: a task for them would cost two switches a request, and what the generator uses of the
/// processor the servers do not have.
pub struct Connection {
    sender: http1::SendRequest<Full<Bytes>>,
    wire: http1::Connection<TokioIo<TlsStream<BufReader<TcpStream>>>, Full<Bytes>>,
}

impl Connection {
    /// Asks, and reads the whole answer; its size.
    ///
    /// # Errors
    /// When the connection breaks or the answer is not a success.
    pub async fn ask(&mut self, method: Method, path: &str, body: Bytes) -> Result<usize> {
        self.ask_as(JSON, method, path, body).await
    }

    /// The same, with the answer in another form.
    ///
    /// # Errors
    /// When the connection breaks or the answer is not a success.
    pub async fn ask_as(&mut self, accept: &'static str, method: Method, path: &str, body: Bytes) -> Result<usize> {
        let request = request(accept, method, path, body)?;
        let answer = async {
            self.sender.ready().await?;
            let response = self.sender.send_request(request).await?;
            let (status, mut body, mut read) = (response.status(), response.into_body(), 0);
            while let Some(frame) = body.frame().await {
                read += frame?.data_ref().map_or(0, Bytes::len);
            }
            anyhow::ensure!(status.is_success(), "{path} returned {status}");
            Ok(read)
        };
        tokio::pin!(answer);
        tokio::select! {
            biased;
            answer = &mut answer => answer,
            // The last answer may have come with the end.
            ended = &mut self.wire => {
                ended?;
                answer.await
            }
        }
    }

    /// Asks, and returns the body of the response.
    ///
    /// # Errors
    /// When the connection breaks or the response is not a success.
    pub async fn fetch(&mut self, method: Method, path: &str, body: Bytes) -> Result<Bytes> {
        let (status, body) = self.send(head(JSON, method, path), body).await?;
        anyhow::ensure!(status.is_success(), "{path} returned {status}: {}", String::from_utf8_lossy(&body));
        Ok(body)
    }

    /// Sends any request, and returns the status and the body of the response.
    ///
    /// # Errors
    /// When the connection breaks.
    pub async fn send(&mut self, request: http::request::Builder, body: Bytes) -> Result<(StatusCode, Bytes)> {
        let request = request.header(header::HOST, "kubernetes").body(Full::new(body))?;
        let response = async {
            self.sender.ready().await?;
            let response = self.sender.send_request(request).await?;
            Ok((response.status(), response.into_body().collect().await?.to_bytes()))
        };
        tokio::pin!(response);
        tokio::select! {
            biased;
            response = &mut response => response,
            ended = &mut self.wire => {
                ended?;
                response.await
            }
        }
    }

    /// Opens a watch; its body goes on until it is dropped.
    ///
    /// # Errors
    /// When the connection breaks or the watch is refused.
    pub async fn watch(mut self, path: &str) -> Result<hyper::body::Incoming> {
        drop(tokio::spawn(self.wire));
        let response = self.sender.send_request(request(JSON, Method::GET, path, Bytes::new())?).await?;
        anyhow::ensure!(response.status() == StatusCode::OK, "{path} returned {}", response.status());
        Ok(response.into_body())
    }
}

fn head(accept: &'static str, method: Method, path: &str) -> http::request::Builder {
    let request = Request::builder().method(method).uri(path).header(header::ACCEPT, accept);
    request.header(header::USER_AGENT, "kontiki-bench").header(header::CONTENT_TYPE, JSON)
}

fn request(accept: &'static str, method: Method, path: &str, body: Bytes) -> Result<Request<Full<Bytes>>> {
    Ok(head(accept, method, path).header(header::HOST, "kubernetes").body(Full::new(body))?)
}

/// What every client does again and again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Operation {
    /// A POST of a new object.
    Create,
    /// A GET of one object.
    Get,
    /// A list of 500 objects.
    List,
    /// A PUT of one object with new data. That of a ConfigMap is unconditional; the others carry their resource version.
    Update,
}

/// A ConfigMap of this name. Two of different `turn` differ in their data.
pub fn config_map(name: &str, turn: u64) -> Bytes {
    let number = name.bytes().fold(turn, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
    let data = digits(number, DATA_BYTES - 16);
    let text = format!(
        r#"{{"apiVersion":"v1","kind":"ConfigMap","metadata":{{"name":"{name}","namespace":"default"}},"data":{{"value":"{turn:016}{data}"}}}}"#
    );
    Bytes::from(text)
}

/// The name of one of the [`OBJECTS`].
pub fn name(number: u64) -> String {
    format!("bench-{number:05}")
}

/// Writes the [`OBJECTS`] as ConfigMaps.
///
/// # Errors
/// When one cannot be written.
pub async fn fill(endpoint: &Endpoint) -> Result<()> {
    Kind::ConfigMap.fill(std::slice::from_ref(endpoint)).await
}

/// Puts a load of ConfigMaps on API servers, whose connections are shared evenly among them.
///
/// # Errors
/// When a server cannot be reached, or no request succeeds.
pub async fn run(operation: Operation, duration: Duration, endpoints: &[Endpoint]) -> Result<Figures> {
    let mut clients = Clients::connect(Kind::ConfigMap, operation, endpoints).await?;
    clients.run(duration).await
}

//! A minimal Kubernetes API client for one address: HTTP/1.1, one request at a time.
//!
//! The harness checks what a client sees, so its clients must not mask failures. Only what heals a fault tries again.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use client::Kubeconfig;
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, client::conn::http1::SendRequest, upgrade::Upgraded};
use hyper_util::rt::TokioIo;
use kontiki_access::cluster::{Cluster, Host};
use kontiki_host::runtime::block_on;
use rustls::{ClientConfig, pki_types::ServerName};
use serde_json::{Value, json};
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, timeout},
};

/// How long a healed cluster may take for one of these requests.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const PAUSE: Duration = Duration::from_millis(50);

/// A client; it connects at its first request.
pub(crate) struct Api {
    address: SocketAddr,
    tls: Arc<ClientConfig>,
    /// The header that carries a bearer token.
    authorization: Option<String>,
    sender: Option<SendRequest<Full<Bytes>>>,
}

impl Api {
    pub(crate) fn new(address: SocketAddr, tls: Arc<ClientConfig>) -> Self {
        Self { address, tls, authorization: None, sender: None }
    }

    /// A client on a connection that the caller has made.
    pub(crate) async fn over(tcp: TcpStream, tls: Arc<ClientConfig>) -> Result<Self> {
        let address = tcp.peer_addr()?;
        Ok(Self { sender: Some(handshake(tcp, &tls).await?), ..Self::new(address, tls) })
    }

    /// The same client, which sends this bearer token.
    pub(crate) fn with_token(self, token: &str) -> Self {
        Self { authorization: Some(format!("Bearer {token}")), ..self }
    }

    /// Of the address that the current context names, with the administrator's certificate: what kubectl uses.
    pub(crate) fn of_kubeconfig(kubeconfig: &Kubeconfig) -> Result<Self> {
        let server = kubeconfig.access(None)?.server;
        let address = server.trim_start_matches("https://").parse().context("the kubeconfig's server")?;
        Ok(Self::new(address, certificate(kubeconfig)?))
    }

    /// One master's API, as the cluster's administrator.
    pub(crate) fn of_master(cluster: &Cluster, master: &Host) -> Result<Self> {
        let kubeconfig = Kubeconfig::read(&cluster.dir.join("kubeconfig"))?;
        Ok(Self::new((master.address, 6443).into(), certificate(&kubeconfig)?))
    }

    /// The answer, whole.
    pub(crate) async fn ask(&mut self, method: Method, path: &str, body: Bytes) -> Result<(StatusCode, Bytes)> {
        let response = self.send(method, path, body).await?;
        let status = response.status();
        Ok((status, response.into_body().collect().await?.to_bytes()))
    }

    /// The answer's body as it comes.
    pub(crate) async fn stream(&mut self, path: &str) -> Result<Incoming> {
        let response = self.send(Method::GET, path, Bytes::new()).await?;
        ensure!(response.status().is_success(), "status {}", response.status());
        Ok(response.into_body())
    }

    /// Turns the open connection into a WebSocket with the protocol of `kubectl exec`.
    pub(crate) async fn into_websocket(self, path: &str) -> Result<TokioIo<Upgraded>> {
        let request = Request::get(path)
            .header("host", "kubernetes")
            .header("connection", "Upgrade")
            .header("upgrade", "websocket")
            .header("sec-websocket-version", "13")
            .header("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA==")
            .header("sec-websocket-protocol", "v5.channel.k8s.io")
            .body(Full::default())?;

        let mut sender = self.sender.context("there is no connection")?;
        sender.ready().await?;
        let response = sender.send_request(request).await?;
        ensure!(response.status() == StatusCode::SWITCHING_PROTOCOLS, "status {}", response.status());
        Ok(TokioIo::new(hyper::upgrade::on(response).await?))
    }

    /// The next request takes a new connection.
    pub(crate) fn forget(&mut self) {
        self.sender = None;
    }

    async fn send(&mut self, method: Method, path: &str, body: Bytes) -> Result<http::Response<Incoming>> {
        let sender = match &mut self.sender {
            Some(sender) => sender,
            None => self.sender.insert(handshake(TcpStream::connect(self.address).await?, &self.tls).await?),
        };
        let content_type = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", "kubernetes")
            .header("user-agent", "kontiki-chaos")
            .header("content-type", content_type)
            .body(Full::new(body))?;
        if let Some(authorization) = &self.authorization {
            request.headers_mut().insert("authorization", authorization.parse()?);
        }
        // The connection's task may not have finished with the last response yet.
        sender.ready().await?;
        Ok(sender.send_request(request).await?)
    }
}

/// Repeats a request that heals at every master, and blocks until one has accepted it or its object is gone.
pub(crate) fn insist(cluster: &Cluster, method: &Method, path: &str, body: &'static str) -> Result<()> {
    /// The masters may have to start first.
    const TIMEOUT: Duration = Duration::from_secs(60);
    const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
    const PAUSE: Duration = Duration::from_millis(100);

    let tls = certificate(&Kubeconfig::read(&cluster.dir.join("kubeconfig"))?)?;
    let mut masters = Vec::from_iter(cluster.masters()).into_iter().cycle();
    let attempt = async || {
        let master = masters.next().context("there is no master")?;
        let mut api = Api::new((master.address, 6443).into(), tls.clone());
        let (status, _) = timeout(ATTEMPT_TIMEOUT, api.ask(method.clone(), path, body.into())).await??;
        ensure!(status.is_success() || status == 404 || status == 409, "status {status}");
        Ok(())
    };

    // Healing is synchronous, and its caller's thread may belong to a runtime already.
    let outcome = std::thread::scope(|scope| scope.spawn(|| block_on(retry(TIMEOUT, PAUSE, attempt))).join());
    outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Reads an object or a list.
pub(crate) async fn get(kube: &kube::Client, path: &str) -> Result<Value> {
    Ok(kube.request(Request::get(path).body(Vec::new())?).await?)
}

/// Applies a merge patch, and returns the object.
pub(crate) async fn patch(kube: &kube::Client, path: &str, patch: &Value) -> Result<Value> {
    let request = Request::patch(path).header("content-type", "application/merge-patch+json");
    Ok(kube.request(request.body(patch.to_string().into())?).await?)
}

/// The patch of `kubectl rollout restart`.
pub(crate) fn restart_patch() -> Value {
    let annotations = json!({ "kubectl.kubernetes.io/restartedAt": jiff::Timestamp::now().to_string() });
    json!({ "spec": { "template": { "metadata": { "annotations": annotations } } } })
}

/// Whether a master passes `/readyz`. One that was sick stays unready for a while after it is healed.
pub(crate) async fn is_ready(cluster: &Cluster, master: &Host) -> bool {
    let ask = async { Api::of_master(cluster, master)?.stream("/readyz").await };
    matches!(tokio::time::timeout(Duration::from_secs(5), ask).await, Ok(Ok(_)))
}

/// What the kubeconfig's inline certificate shows and trusts.
pub(crate) fn certificate(kubeconfig: &Kubeconfig) -> Result<Arc<ClientConfig>> {
    let inline = kubeconfig.masters().into_iter().next().context("the kubeconfig holds no inline certificate")?;
    let identity = inline.identity.as_ref().map(|(cert, key)| (cert.as_slice(), key.as_slice()));
    Ok(client::tls::client_config(&inline.authority_pem, identity)?)
}

async fn handshake(tcp: TcpStream, tls: &Arc<ClientConfig>) -> Result<SendRequest<Full<Bytes>>> {
    tcp.set_nodelay(true)?;
    let tls = tokio_rustls::TlsConnector::from(tls.clone());
    let stream = tls.connect(ServerName::try_from("kubernetes")?, tcp).await?;
    Ok(client_base::http1::handshake(stream).await?.0)
}

/// Tries until it succeeds, for as long as a healed cluster may take.
pub(crate) async fn until<T>(mut ask: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let why = match timeout(ATTEMPT_TIMEOUT, ask()).await {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(why)) => why,
            Err(elapsed) => elapsed.into(),
        };
        if Instant::now() > deadline {
            return Err(why.context(format!("not within {} s", TIMEOUT.as_secs())));
        }
        sleep(PAUSE).await;
    }
}

/// Repeats `attempt` until it succeeds or `limit` has passed, and returns its last outcome.
pub(crate) async fn retry<T>(
    limit: Duration,
    pause: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let deadline = Instant::now() + limit;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(pause).await,
            outcome => return outcome,
        }
    }
}

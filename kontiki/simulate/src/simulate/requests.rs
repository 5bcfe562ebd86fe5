//! The simulator's requests to the API, with time-outs, retries and a count of failures.

use std::{net::IpAddr, path::Path, time::Duration};

use anyhow::{Context as _, Result};
use apimachinery::view::{Unstructured, UnstructuredList, View as _};
use http::{Method, Request, header};
use kontiki_access::kubeconfig::{self, Merged};
use kube::config::KubeConfigOptions;
use parking_lot::Mutex;
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(30);
/// Enough to outlast a change of leader.
const ATTEMPTS: u32 = 10;
pub(super) const RETRY: Duration = Duration::from_millis(500);

/// A request that failed.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct Failure {
    /// The HTTP status; `None` without a response.
    pub(super) code: Option<u16>,
    message: String,
}

impl Failure {
    pub(super) fn is_not_found(&self) -> bool {
        self.code == Some(404)
    }

    pub(super) fn is_conflict(&self) -> bool {
        self.code == Some(409)
    }

    fn may_pass(&self) -> bool {
        self.code.is_none_or(|code| code == 429 || code >= 500)
    }
}

/// A cluster.
pub(super) struct Api {
    pub(super) client: kube::Client,
    pub(super) server: String,
    /// How many requests failed since the last report, and the last of them.
    failures: Mutex<Option<(u64, Failure)>>,
}

impl Api {
    pub(super) async fn connect(file: Option<&Path>, context: Option<String>) -> Result<Self> {
        let files = file.map(|file| vec![file.to_owned()]).or_else(kubeconfig::from_environment);
        let files = files.unwrap_or_else(|| Vec::from_iter(kubeconfig::in_home()));
        anyhow::ensure!(!files.is_empty(), "there is no kubeconfig: set KUBECONFIG, or use --kubeconfig");
        let kubeconfig = Merged::read(&files)?.into_kubeconfig();
        let options = KubeConfigOptions { context, ..KubeConfigOptions::default() };
        let config = kube::Config::from_custom_kubeconfig(kubeconfig, &options).await;
        let mut config = config.context("cannot use the kubeconfig: choose one of its contexts with --context")?;
        // As with kubectl, HTTPS_PROXY does not apply to this machine.
        let host = config.cluster_url.host().unwrap_or_default().trim_matches(['[', ']']);
        if host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback()) {
            config.proxy_url = None;
        }
        anyhow::ensure!(config.proxy_url.is_none(), "proxies are not supported: unset HTTPS_PROXY and proxy-url");
        config.default_retry = false;
        let server = config.cluster_url.to_string().trim_end_matches('/').to_owned();
        let client = kube::Client::try_from(config).context("cannot use the credentials of the kubeconfig")?;
        Ok(Self::over(client, server))
    }

    pub(super) fn over(client: kube::Client, server: String) -> Self {
        Self { client, server, failures: Mutex::default() }
    }

    /// Sends a request once. A patch is a strategic merge patch.
    pub(super) async fn send(&self, method: Method, path: &str, body: &str) -> Result<String, Failure> {
        self.send_within(TIMEOUT, method, path, body).await
    }

    pub(super) async fn send_within(
        &self,
        limit: Duration,
        method: Method,
        path: &str,
        body: &str,
    ) -> Result<String, Failure> {
        let kind = if method == Method::PATCH { "application/strategic-merge-patch+json" } else { "application/json" };
        let request = Request::builder().method(&method).uri(path).header(header::CONTENT_TYPE, kind);
        let request = request.header(header::USER_AGENT, "kontiki-simulate").body(body.as_bytes().to_vec());
        let failure = |code: Option<u16>, why: &str| Failure { code, message: format!("{method} {path}: {why}") };
        let request = request.map_err(|error| failure(None, &error.to_string()))?;
        match tokio::time::timeout(limit, self.client.request_text(request)).await {
            Ok(Ok(text)) => Ok(text),
            Ok(Err(kube::Error::Api(status))) => Err(failure(Some(status.code), &status.message)),
            Ok(Err(error)) => Err(failure(None, &anyhow::Error::new(error).root_cause().to_string())),
            Err(_) => Err(failure(None, "timed out")),
        }
    }

    /// Sends a request, and again for a while if the server is unavailable.
    pub(super) async fn insist(&self, method: Method, path: &str, body: &Value) -> Result<String, Failure> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        for _ in 1..ATTEMPTS {
            match self.send(method.clone(), path, &body).await {
                Err(failure) if failure.may_pass() => tokio::time::sleep(RETRY).await,
                outcome => return outcome,
            }
        }
        self.send(method, path, &body).await
    }

    /// What `pick` takes from the objects of a collection, which is read page by page.
    pub(super) async fn list<T>(&self, path: &str, pick: impl Fn(Unstructured<'_>) -> Option<T>) -> Result<Vec<T>> {
        let (mut kept, mut query) = (Vec::new(), String::new());
        loop {
            let text = self.insist(Method::GET, &format!("{path}?limit=500{query}"), &Value::Null).await?;
            let page = apimachinery::codec::json::to_value(text.as_bytes())
                .with_context(|| format!("{path} is not a list"))?;
            let page = UnstructuredList::of(&page);
            kept.extend(page.items().iter().filter_map(&pick));
            query = match page.metadata().present().with_context(|| format!("{path} is not a list"))?.continue_() {
                "" => return Ok(kept),
                token => format!("&continue={}", apimachinery::percent::encode(token)),
            };
        }
    }

    /// Counts a failure for the next report.
    pub(super) fn note(&self, failure: Failure) {
        let mut failures = self.failures.lock();
        *failures = Some((failures.as_ref().map_or(0, |(count, _)| *count) + 1, failure));
    }

    /// A sentence about the failures since the last call, if there were any.
    pub(super) fn take_failures(&self) -> Option<String> {
        let (count, last) = self.failures.lock().take()?;
        let requests = if count == 1 { "request" } else { "requests" };
        Some(format!("warning: {count} {requests} failed; the last was {last}"))
    }
}

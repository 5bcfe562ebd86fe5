//! Requests to the Kubernetes API that outlast a failover.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use apimachinery::view::{UnstructuredList, View as _};
use http::{Method, Request, header};
use kontiki_access::{api_access::Refusal, connection::Connection};
use kube::core::Status;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

const TIMEOUT: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_millis(500);

pub(crate) struct Cluster {
    client: kube::Client,
}

pub(crate) fn has_code(error: &anyhow::Error, code: u16) -> bool {
    error.downcast_ref::<Refusal>().is_some_and(|refusal| refusal.code.as_u16() == code)
}

/// kube's own error prints the whole status in Rust's debug format.
pub(crate) fn refused<T>(status: &Status) -> Result<T> {
    bail!(Refusal::new(status.code.try_into()?, &status.message))
}

/// The objects of a list.
pub(crate) fn into_items(mut list: Value) -> Vec<Value> {
    UnstructuredList::edit(&mut list).items().make_json().as_array_mut().map_or_default(std::mem::take)
}

impl Cluster {
    /// `component` becomes the User-Agent.
    pub(crate) async fn connect(connection: &Connection, component: &'static str) -> Result<Self> {
        Ok(Self { client: connection.api()?.client(component).await? })
    }

    /// A request is repeated while the masters fail over, so a change must be one that may be made twice.
    pub(crate) async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value> {
        self.attempt(method, path, body).await?.or_else(|status| refused(&status))
    }

    /// Like [`send`](Self::send), for a caller that needs the details of a refusal.
    pub(crate) async fn attempt(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Result<Value, Box<Status>>> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let media = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
            let request = Request::builder().method(&method).uri(path).header(header::CONTENT_TYPE, media);
            let request = request.body(body.map_or_default(|body| body.to_string().into_bytes()))?;
            match timeout(TIMEOUT, self.client.request(request)).await.context("the masters do not respond")? {
                Err(error) if !matches!(&error, kube::Error::Api(it) if it.code < 500) && Instant::now() < deadline => {
                    sleep(RETRY).await
                }
                Err(kube::Error::Api(status)) => return Ok(Err(status)),
                response => return Ok(Ok(response?)),
            }
        }
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Option<Value>> {
        match self.send(Method::GET, path, None).await {
            Err(error) if has_code(&error, 404) => Ok(None),
            found => found.map(Some),
        }
    }

    pub(crate) async fn list(&self, path: &str) -> Result<Vec<Value>> {
        Ok(self.get(path).await?.map_or_default(into_items))
    }

    pub(crate) async fn patch(&self, path: &str, patch: &Value) -> Result<Value> {
        self.send(Method::PATCH, path, Some(patch)).await
    }

    /// Deletes an object, unless it is gone already.
    pub(crate) async fn remove(&self, path: &str) -> Result<()> {
        match self.send(Method::DELETE, path, None).await {
            Err(error) if has_code(&error, 404) => Ok(()),
            deleted => deleted.map(drop),
        }
    }

    /// False if it exists.
    pub(crate) async fn create(&self, path: &str, object: &Value) -> Result<bool> {
        match self.send(Method::POST, path, Some(object)).await {
            Err(error) if has_code(&error, 409) => Ok(false),
            created => created.map(|_| true),
        }
    }
}

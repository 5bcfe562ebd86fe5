//! Sends requests to any ready master, with the credentials of an [`ApiAccess`].
//!
//! Each request gets the current credentials and then goes through the [`Balancer`]. When a credential plugin has replaced the
//! certificate, later requests use new connections, while open streams stay on theirs. A request that is rejected with 401 is not
//! repeated; as in kubectl, the plugin's next credential serves the following ones.

use std::sync::Arc;

use anyhow::Result;
use client::{Balancer, Masters};
use http::{Request, Response, header};
use hyper::body::Incoming;
use kube::client::Body;
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};
use tower::{BoxError, ServiceExt as _};

use super::ApiAccess;

/// The connections to one cluster, for one user. Clones share them.
#[derive(Clone)]
pub struct Transport {
    access: Arc<ApiAccess>,
    masters: Masters,
    /// The balancer, and the access whose certificate its connections present.
    connections: Arc<Mutex<(Balancer, ApiAccess)>>,
    _probing: Arc<DropGuard>,
}

impl Transport {
    /// Probes the masters until `stop`, or until the last clone is dropped.
    pub async fn start(access: &ApiAccess, stop: CancellationToken) -> Result<Self> {
        // A malformed token is reported here, and not by each request.
        access.bearer()?;
        let stop = stop.child_token();
        let masters = Masters::start(access.addresses().await?, access.tls()?, stop.clone());
        let connections = Arc::new(Mutex::new((Balancer::new(masters.clone()), access.clone())));
        Ok(Self { access: Arc::new(access.clone()), masters, connections, _probing: Arc::new(stop.drop_guard()) })
    }

    /// The masters that it chooses from.
    pub fn masters(&self) -> &Masters {
        &self.masters
    }

    /// A typed client over these connections. `component` becomes the User-Agent.
    pub fn client(self, component: &'static str) -> kube::Client {
        client::kube_client::over(tower::service_fn(move |request| self.clone().send(request)), component)
    }

    /// Any response counts as success. An error is a [`client::balancer::Error`], or that of the credential plugin.
    pub async fn send(self, mut request: Request<Body>) -> Result<Response<Incoming>, BoxError> {
        let current = self.access.current().await?;
        request.headers_mut().extend(current.bearer()?.map(|bearer| (header::AUTHORIZATION, bearer)));
        let balancer = self.balancer_for(current)?;
        let response = balancer.oneshot(request).await?;
        self.access.note_status(response.status());
        Ok(response)
    }

    fn balancer_for(&self, current: ApiAccess) -> Result<Balancer> {
        let mut connections = self.connections.lock();
        if !connections.1.has_certificate_of(&current) {
            self.masters.set_tls(current.tls()?);
            *connections = (Balancer::new(self.masters.clone()), current);
        }
        Ok(connections.0.clone())
    }
}

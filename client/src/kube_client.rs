//! Builds a [`kube::Client`] on any transport that implements `tower::Service`.

use std::time::Duration;

use http::{HeaderValue, Request, Response, header};
use kube::client::Body;
use tower::{BoxError, ServiceExt};

use crate::Balancer;
use crate::decode::Repairing;

/// Who a component of a master is to the API server.
#[derive(Debug, Clone, Copy)]
pub struct Identity {
    /// The user that its role is bound to.
    pub user: &'static str,
    /// The User-Agent, hence the field manager of what it writes.
    pub component: &'static str,
}

/// How long the server asks to wait, if the error is a 429: between a second and a minute.
pub fn retry_after(error: &kube::Error) -> Option<Duration> {
    let kube::Error::Api(status) = error else { return None };
    let seconds = status.details.as_ref().map_or(0, |details| details.retry_after_seconds);
    (status.code == 429).then(|| Duration::from_secs(seconds.clamp(1, 60).into()))
}

/// A client over the balancer. `component` becomes the User-Agent, hence the field manager of what it writes.
pub fn over_balancer(balancer: Balancer, component: &'static str) -> kube::Client {
    over(balancer, component)
}

/// A client over any service: an in-process router, or one that adds identity and fence to each request first.
pub fn over<S, B>(service: S, component: &'static str) -> kube::Client
where
    S: tower::Service<Request<Body>, Response = Response<B>> + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Into<BoxError>,
    B: http_body::Body<Data = bytes::Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    let service = service.map_request(move |mut request: Request<Body>| {
        request.headers_mut().entry(header::USER_AGENT).or_insert(HeaderValue::from_static(component));
        request
    });
    kube::Client::new(Repairing(service), "default")
}

//! The route at which a node opens its tunnel, and what a master tells a node in the responses to its probes.

use std::{io, sync::Arc};

use apiserver::UserInfo;
use axum::{
    Router,
    extract::{Request, State},
    response::{IntoResponse as _, Response},
    routing::{any, get},
};
use client::{
    masters::{Heartbeats, ObservedAddress},
    tunnel,
};
use futures_util::FutureExt;
use http::{HeaderValue, StatusCode, header};
use hyper_util::rt::TokioIo;
use tower::ServiceExt as _;

use super::Tunnels;
use crate::{
    join::JoinService,
    probes::Probes,
    reply::{Failure, Reply},
};

struct Routes {
    tunnels: Arc<Tunnels>,
    service: Arc<JoinService>,
    probes: Arc<Probes>,
    api: Router,
}

/// The whole API, with observed addresses and the route for tunnels.
pub(crate) fn with_the_api(tunnels: &Arc<Tunnels>, service: &Arc<JoinService>) -> Router {
    let api = &service.api;
    api.add_metrics(|registry| tunnels.register_metrics(registry));
    let probes = Probes::new(service.clone());
    let routes = Arc::new(Routes { tunnels: tunnels.clone(), service: service.clone(), probes, api: api.router() });
    // The API records a probe itself.
    let probes: Router = Router::new().route("/readyz", any(probe)).with_state(routes.clone());
    api.router().merge(probes).merge(api.audited(Router::new().route(tunnel::PATH, get(open)).with_state(routes)))
}

async fn probe(State(routes): State<Arc<Routes>>, request: Request) -> Response {
    let observed = routes.observed(&request);
    let node = request.extensions().get::<Arc<UserInfo>>().cloned().zip(observed);
    // An agent that has only just started goes on probing, because only a new probe can offer tunnels.
    let is_settled =
        observed.is_none_or(|it| !it.wants_tunnel && request.headers().contains_key(ObservedAddress::OFFER));
    let tunnels = routes.tunnels.clone();
    let needs_no_tunnel = move || {
        node.as_ref().is_none_or(|(user, it)| !tunnels.note_offer(user.node_name().unwrap_or_default(), it.seen))
    };
    let goes_on = (is_settled && Heartbeats::are_requested(&request)).then_some(needs_no_tunnel);
    let is_padded = request.headers().contains_key(Heartbeats::PADDING);
    let mut response = routes.api.clone().oneshot(request).await.into_response();
    if let Some(observed) = observed.and_then(|observed| HeaderValue::try_from(observed.to_string()).ok()) {
        response.headers_mut().insert(ObservedAddress::HEADER, observed);
    }
    routes.probes.complete(&mut response, is_padded, goes_on);
    response
}

impl Routes {
    /// For a caller with a node's certificate. A revoked one learns its own address, and gets no tunnel.
    fn observed(&self, request: &Request) -> Option<ObservedAddress> {
        let name = request.extensions().get::<Arc<UserInfo>>()?.node_name()?;
        let seen = self.service.api.client_address(request.extensions())?;
        let is_offer = request.headers().contains_key(ObservedAddress::OFFER);
        let wants_tunnel = is_offer && self.tunnels.note_offer(name, seen);
        Some(ObservedAddress {
            seen,
            master: self.service.api_address,
            external: self.service.api.external_address(),
            wants_tunnel,
        })
    }
}

/// The tunnel is that of the node in the certificate. The API's listener closes it when that is revoked, or its CA is retired.
async fn open(State(routes): State<Arc<Routes>>, mut request: Request) -> Reply {
    let name = routes.service.calling_node_name(request.extensions())?;
    if request.headers().get(header::UPGRADE).is_none_or(|protocol| protocol != tunnel::PROTOCOL) {
        return Err(Failure::bad_request(format!("use HTTP/1.1 with `Upgrade: {}`", tunnel::PROTOCOL)));
    }
    let is_behind_nat = request.uri().query() == Some(tunnel::BEHIND_NAT);
    let nat = routes.service.api.client_address(request.extensions()).filter(|_| is_behind_nat);
    let (upgrade, tunnels) = (hyper::upgrade::on(&mut request), routes.tunnels.clone());
    // It ends with the master's port, at the latest.
    drop(tokio::spawn(FutureExt::boxed(async move {
        let held = match upgrade.await {
            Ok(upgraded) => tunnels.hold(&name, Box::new(TokioIo::new(upgraded)), nat).await,
            Err(error) => Err(io::Error::other(error)),
        };
        if let Err(error) = held {
            tracing::debug!(node = name, %error, "a node's tunnel did not open");
        }
    })));
    let headers = [(header::CONNECTION, "Upgrade"), (header::UPGRADE, tunnel::PROTOCOL)];
    Ok((StatusCode::SWITCHING_PROTOCOLS, headers).into_response())
}

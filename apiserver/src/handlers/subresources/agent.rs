//! Finds a node's agent and sends requests to it.

use std::net::IpAddr;

use api::status::{Grouped, Status};
use apimachinery::{
    Object,
    view::{
        View as _,
        core::v1::{Container, EphemeralContainer, Pod},
    },
};
use axum::body::Body;
use http::Request;
use hyper::body::Incoming;

use crate::{
    config::dialer::Connection,
    error::{Error, Result},
    rest::context::RequestContext,
};

/// The port of every agent.
pub(super) const PORT: u16 = 10250;

/// An agent, as the Node object describes it.
pub(super) struct Agent<'a> {
    context: &'a RequestContext,
    node: &'a str,
    address: IpAddr,
}

impl<'a> Agent<'a> {
    /// The agent of this node.
    pub(super) fn of(context: &'a RequestContext, node: &'a str) -> Result<Self> {
        let json = context.server.storage.local_json("", "nodes", "", node);
        let json = json.ok_or_else(|| Status::not_found(Grouped::new("", "nodes"), node))?;
        let address = kontiki_api::node_network::agent_address(&json);
        let address = address.ok_or_else(|| Status::internal(format!("node {node} has no internal address yet")))?;
        Ok(Self { context, node, address })
    }

    /// The node's own address.
    pub(super) fn address(&self) -> IpAddr {
        self.address
    }

    /// Sends a request and waits for the head of the answer.
    pub(super) async fn ask(&self, request: Request<Body>) -> Result<http::Response<Incoming>> {
        let (method, uri) = (request.method().clone(), request.uri().clone());
        let unreachable = |error: &dyn std::fmt::Display| {
            let method = match method.as_str() {
                "GET" => "Get",
                "POST" => "Post",
                other => other,
            };
            Error::from(Status::internal(format!("{method} \"https://{}:{PORT}{uri}\": {error}", self.address)))
        };
        let io = self.context.server.config.dialer.connect(self.node, self.address, PORT).await;
        let io = io.map_err(|error| unreachable(&error))?;
        send(self.context, io, request).await.map_err(|error| unreachable(&error))
    }
}

/// Speaks HTTP/1.1 on a connection that serves this request only; it may change its protocol.
pub(super) async fn send(
    context: &RequestContext,
    io: impl Connection + 'static,
    request: Request<Body>,
) -> Result<http::Response<Incoming>, hyper::Error> {
    let mut sender = client_base::http1::handshake_tracked(io, &context.server.tasks).await?;
    sender.send_request(request).await
}

/// The container that is meant: the only one, or the one that is named.
pub(super) fn container(context: &RequestContext, pod: &Object) -> Result<String> {
    let asked = context.query().get("container");
    let spec = Pod::of(pod).spec();
    let regular: Vec<&str> = spec.containers().iter().map(Container::name).collect();
    let init: Vec<&str> = spec.init_containers().iter().map(Container::name).collect();
    let ephemeral: Vec<&str> = spec.ephemeral_containers().iter().map(EphemeralContainer::name).collect();
    let name = pod.name();
    if let Some(asked) = asked.filter(|name| !name.is_empty()) {
        let known = regular.iter().chain(&init).chain(&ephemeral).any(|name| *name == asked);
        let unknown = || Status::bad_request(format!("container {asked} is not valid for pod {name}"));
        return if known { Ok(asked.to_owned()) } else { Err(unknown().into()) };
    }
    if let [only] = regular[..] {
        return Ok(only.to_owned());
    }
    let mut message =
        format!("a container name must be specified for pod {name}, choose one of: [{}]", regular.join(" "));
    for (others, title) in [(init, "init containers"), (ephemeral, "ephemeral containers")] {
        if !others.is_empty() {
            message.push_str(&format!(" or one of the {title}: [{}]", others.join(" ")));
        }
    }
    Err(Status::bad_request(message).into())
}

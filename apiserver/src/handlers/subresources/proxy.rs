//! `proxy`: proxies HTTP to a pod, service or node.
//!
//! The agent on the pod's node opens the connection, so masters need no route to the pod network.

use std::net::IpAddr;

use api::status::Status;
use axum::{body::Body, response::Response};
use http::{HeaderValue, Method, Request, StatusCode, Uri, header, uri::PathAndQuery};
use hyper_util::rt::TokioIo;
use tokio::{net::TcpStream, time::timeout};

use super::{
    agent::{self, Agent},
    relay,
};
use crate::{
    access::authentication::impersonation,
    config::dialer::Connection,
    error::{Error, Result},
    request::upgrade,
    rest::context::RequestContext,
};

mod links;
mod target;

use links::Links;
use target::Target;

/// The agent's own protocols for a connection into its pod network: plain, and with TLS between the agent and the pod.
const TCP: &str = "kontiki-tcp";
const TLS: &str = "kontiki-tls";
const CONNECT: std::time::Duration = std::time::Duration::from_secs(10);

pub(super) async fn serve(context: &RequestContext, body: Body) -> Result<Response> {
    let path = context.proxy_path();
    // A client that follows a redirect repeats neither its method nor its body.
    let may_redirect = [Method::GET, Method::HEAD].contains(context.method());
    if path.is_empty() && may_redirect && !upgrade::is_upgrade(context.headers()) {
        return redirect(context.uri_to_forward());
    }
    let path = if path.is_empty() { "/" } else { path };
    match context.resource.kind.plural {
        "nodes" => node(context, path, body).await,
        "services" => {
            let target = target::service(context, context.env().random()).await?;
            to(context, &target, path, body).await
        }
        _ => {
            let target = target::pod(context).await?;
            to(context, &target, path, body).await
        }
    }
}

/// Relative links only work below a directory.
fn redirect(uri: &Uri) -> Result<Response> {
    let query = uri.query().map_or_default(|query| format!("?{query}"));
    let location = HeaderValue::from_bytes(format!("{}/{query}", uri.path()).as_bytes());
    let location = location.map_err(|error| Status::bad_request(error.to_string()))?;
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    response.headers_mut().insert(header::LOCATION, location);
    Ok(response)
}

async fn node(context: &RequestContext, path: &str, body: Body) -> Result<Response> {
    let name = target::Name::parse(context.name())?;
    let agent = Agent::of(context, name.object)?;
    let port = name.number()?;
    match port {
        None | Some(agent::PORT) => {
            let request = request(context, path, name.object, body)?;
            let answer = agent.ask(request).await?;
            relay::refuse_redirect(&answer)?;
            relay::answer(context, answer)
        }
        Some(port) => {
            name.check_direct()?;
            if context.server.config.dialer.is_behind_nat(name.object) {
                let why = format!("node {} is behind NAT, where only its agent's port can be reached", name.object);
                return Err(Status::unavailable(format!("{why}: use the proxy of a pod with hostNetwork")).into());
            }
            let target = Target::Direct { address: agent.address(), port };
            to(context, &target, path, body).await
        }
    }
}

async fn to(context: &RequestContext, target: &Target, path: &str, body: Body) -> Result<Response> {
    let authority = target.authority();
    let unreachable = |error: &dyn std::fmt::Display| {
        Error::from(Status::unavailable(format!("error trying to reach service: dial tcp {authority}: {error}")))
    };
    let request = request(context, path, &authority, body)?;
    let answer = match target {
        Target::Direct { address, port } => {
            target::check_address(*address)?;
            let io = direct(*address, *port).await.map_err(|error| unreachable(&error))?;
            agent::send(context, io, request).await
        }
        Target::Pod { node, namespace, name, port, tls } => {
            let uri = format!("/podConnect/{namespace}/{name}/{port}");
            let connect = Request::get(uri).header(header::HOST, node).header(header::CONNECTION, "Upgrade");
            let connect = connect.header(header::UPGRADE, if *tls { TLS } else { TCP }).body(Body::empty());
            let connect = connect.map_err(|error| Status::internal(error.to_string()))?;
            let answer = Agent::of(context, node)?.ask(connect).await?;
            if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
                return Err(unreachable(&relay::text(answer).await));
            }
            let io = hyper::upgrade::on(answer).await.map_err(|error| unreachable(&error))?;
            agent::send(context, TokioIo::new(io), request).await
        }
    };
    let response = relay::answer(context, answer.map_err(|error| unreachable(&error))?)?;
    Ok(Links { prefix: prefix(context), authority }.rewrite(response))
}

/// The path up to and including `proxy`.
fn prefix(context: &RequestContext) -> String {
    let resource = context.info().resource();
    let name = context.name();
    match context.namespace() {
        "" => format!("/api/v1/{resource}/{name}/proxy"),
        namespace => format!("/api/v1/namespaces/{namespace}/{resource}/{name}/proxy"),
    }
}

async fn direct(address: IpAddr, port: u16) -> std::io::Result<impl Connection + 'static> {
    timeout(CONNECT, TcpStream::connect((address, port))).await?
}

/// The client's request as the other side gets it: without what concerns this server alone.
fn request(context: &RequestContext, path: &str, host: &str, body: Body) -> Result<Request<Body>> {
    let bad = |error: &dyn std::fmt::Display| Status::bad_request(error.to_string());
    let query = context.uri_to_forward().query().map_or_default(|query| format!("?{query}"));
    let uri: PathAndQuery = format!("{path}{query}").parse().map_err(|error| bad(&error))?;
    let mut request = Request::new(body);
    *request.method_mut() = context.method().clone();
    *request.uri_mut() = Uri::from(uri);
    let upgrade = upgrade::is_upgrade(context.headers());
    for (name, value) in context.headers() {
        let for_us = [header::AUTHORIZATION, header::HOST].contains(name)
            || relay::HOP_BY_HOP.contains(&name.as_str())
            || name.as_str().starts_with(impersonation::HEADER_PREFIX);
        let changes = upgrade && [header::CONNECTION, header::UPGRADE].contains(name);
        if !for_us || changes {
            request.headers_mut().append(name, value.clone());
        }
    }
    // Links in a compressed page could not be rewritten.
    if context
        .headers()
        .get(header::ACCEPT)
        .and_then(|value| value.to_str().ok())
        .is_some_and(|it| it.contains("text/html"))
    {
        request.headers_mut().remove(header::ACCEPT_ENCODING);
    }
    let forwarded =
        HeaderValue::from_bytes(format!("{}{path}", prefix(context)).as_bytes()).map_err(|error| bad(&error))?;
    request.headers_mut().insert("x-forwarded-uri", forwarded);
    request.headers_mut().insert(header::HOST, HeaderValue::from_str(host).map_err(|error| bad(&error))?);
    Ok(request)
}

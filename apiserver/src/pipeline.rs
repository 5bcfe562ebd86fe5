//! The request pipeline: authentication, classification, authorization, routing, reading the body, waiting for seats
//! ([`crate::request::flow_control`]), the verb's handler and the response headers. A write continues in [`crate::rest::write`].
//! No verb names a kind. Handlers know a request only as [`Authorized`].

use std::{
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use http::{HeaderValue, Request, request::Parts};
use tokio::time::{Instant, timeout};
use tracing::{Instrument as _, Span, field::Empty};

use crate::{
    access::audit::{self, Record},
    access::authentication::{self, impersonation, peers::Peer},
    access::authorization::authorized::Authorized,
    error::{Error, Result},
    handlers::{aggregated, cost, resource_metrics, verbs},
    request::flow_control::{Cost, Ticket},
    request::{info::RequestInfo, timeout, user::UserInfo, withdrawal},
    response::headers,
    rest::context::RequestContext,
    server::Server,
};

/// As in Kubernetes, a request may spend a quarter of its time waiting for seats.
const WAIT_FRACTION: u32 = 4;
const THROTTLE_DELAY: Duration = Duration::from_millis(100);

/// Answers a request.
pub(crate) async fn handle(server: Arc<Server>, request: Request<Body>) -> Response {
    let begin = Instant::now();
    let (mut parts, body) = request.into_parts();
    let (info, time) = match RequestInfo::read(&parts) {
        Ok(info) => {
            let time = if info.is_long_running() { Ok(timeout::LONGEST) } else { timeout::of(info.query()) };
            (Arc::new(info), time)
        }
        Err(error) => (Arc::new(RequestInfo::unreadable(&parts)), Err(error)),
    };

    let known = server.storage.resources().served(info.group(), info.version(), info.resource()).is_some();
    let response_options = headers::ResponseOptions::new(&parts.headers, info.query(), &server.config.env);
    let (mut ticket, mut record) = (None, None);
    if server.auditor.get().is_some() {
        parts.headers.insert(audit::ID_HEADER, response_options.audit_id().clone());
    }

    let span = log_span(&info, response_options.audit_id());
    let result = match time {
        Ok(time) => {
            let served =
                pin!(serve(&server, info.clone(), parts, body, time / WAIT_FRACTION, &mut ticket, &mut record));
            let served = served.instrument(span);
            if info.is_long_running() {
                served.await
            } else {
                timeout(time, served).await.unwrap_or_else(|_| Err(timeout::exceeded()))
            }
        }
        Err(error) => Box::pin(caller(&server, &info, &mut parts, &mut record)).instrument(span).await.and(Err(error)),
    };
    let mut response = result.unwrap_or_else(IntoResponse::into_response);
    if let Some(record) = record {
        response = Box::pin(record.finish(response, known)).await;
    }
    let response = response_options.apply(response);
    server.metrics.finished(&info, known || !info.is_resource(), response.status().as_u16(), begin.elapsed());
    match ticket {
        Some(ticket) => ticket.finish(response),
        None => response,
    }
}

/// Names the request in all that is logged while it is served. [`caller`] adds the user.
///
/// The level is `error`, so that no filter shows a line without its span. Terminals escape only fields that are strings.
fn log_span(info: &RequestInfo, audit_id: &HeaderValue) -> Span {
    let audit_id = audit_id.to_str().ok();
    tracing::error_span!("request", verb = info.verb(), path = info.path_for_log(), audit_id, user = Empty)
}

/// Whom the request is served as. Opens its audit `record`.
async fn caller(
    server: &Server,
    info: &RequestInfo,
    parts: &mut Parts,
    record: &mut Option<Box<Record>>,
) -> Result<Arc<UserInfo>> {
    if let Some(peer) = parts.extensions.get::<Arc<Peer>>() {
        server.metrics.certificate_used(peer.certificate().not_after - server.config.env.now().as_second());
    }
    let user = server.authenticator.identify(info, parts).await;
    if let Ok(user) = &user {
        Span::current().record("user", user.name.as_str());
    }
    if let Some(auditor) = server.auditor.get() {
        Box::pin(auditor.open(record, user.as_deref().ok(), info, parts)).await?;
    }
    withdrawal::check(server.storage.store(), info, parts, user.is_ok())?;

    let sender = user?;
    let impersonated = impersonation::impersonate(&server.authorizer, &sender, info, &parts.headers).await?;
    let Some(impersonated) = impersonated else { return Ok(sender) };
    if let Some(record) = record {
        record.impersonates(&impersonated);
    }
    Ok(impersonated.user)
}

/// Leaves the request's `ticket` and `record` with the caller: they outlast the handler and belong to an error's response too.
async fn serve<'a>(
    server: &'a Arc<Server>,
    info: Arc<RequestInfo>,
    mut parts: Parts,
    body: Body,
    wait: Duration,
    ticket: &mut Option<Ticket<'a>>,
    record: &mut Option<Box<Record>>,
) -> Result<Response> {
    let user = caller(server, &info, &mut parts, record).await?;
    let ticket = ticket.insert(server.flow_control.classify(&user, &info, parts.extensions.get()));
    ticket.open(&info)?;
    let request = server.authorizer.authorize(user, info, parts, record).await?;

    let info = request.info();
    if let Some(backend) = server.aggregation.backend_of(info) {
        return Box::pin(aggregated::serve(server, &backend, &request, body)).await;
    }
    if !info.is_resource() {
        drop(body);
        let cost = cost::of_path(info, authentication::is_health(info));
        let handler = pin!(async { Ok(verbs::path(server, &request)) });
        return execute(ticket, &request, cost, wait, handler).await;
    }
    if resource_metrics::is_requested(server, info) {
        drop(body);
        let handler = pin!(Box::pin(resource_metrics::serve(server, &request)));
        return execute(ticket, &request, resource_metrics::COST, wait, handler).await;
    }

    let Some(mut context) = RequestContext::route(server, request)? else { return Ok(verbs::page_not_found()) };
    let result = if context.info().is_long_running() && context.verb() != "watch" {
        // As in Kubernetes, a stream to a node takes no seat.
        match Box::pin(crate::rest::admit::connect(&mut context)).await {
            Ok(()) => Box::pin(verbs::serve(&context, body)).await,
            Err(error) => Err(error),
        }
    } else {
        let body = context.info().is_mutating().then_some(body);
        let bytes = if let Some(body) = body { ticket.receive(body).await? } else { Bytes::new() };
        if let Some(record) = record {
            record.body(&bytes, context.headers());
        }
        if let Err(refusal) = throttle(&context) {
            drop(bytes);
            return Err(Box::pin(slowly(&context, ticket, refusal)).await);
        }
        let cost = cost::of(&context, &bytes);
        execute(ticket, &context, cost, wait, pin!(verbs::serve(&context, Body::from(bytes)))).await
    };
    let mut response = result.unwrap_or_else(IntoResponse::into_response);
    context.warnings.write(response.headers_mut());
    Ok(response)
}

/// Refuses a writer whom the memory budget throttles, before any object is decoded.
fn throttle(context: &RequestContext) -> Result<()> {
    // Other subresources may delete, as an eviction does, or store nothing.
    let stores =
        matches!((context.verb(), context.info().subresource()), ("create" | "update" | "patch", "" | "status"));
    if !stores {
        return Ok(());
    }
    let target = context.target();
    context.server.memory.throttle(&target.write()).or_else(|refusal| {
        // This write may remove the last finalizer.
        let stored = target.stored()?;
        if stored.is_some_and(|stored| stored.header().deleting) { Ok(()) } else { Err(refusal) }
    })
}

/// Delays a refusal, which also slows a client that ignores `Retry-After`. The control plane's workers have other things to do.
async fn slowly(context: &RequestContext, ticket: &mut Ticket<'_>, refusal: Error) -> Error {
    ticket.release_body();
    if context.fence().is_none() {
        tokio::time::sleep(THROTTLE_DELAY).await;
    }
    refusal
}

/// Runs a handler once there are seats for it and memory for its response. The seats are free again when it returns.
async fn execute(
    ticket: &mut Ticket<'_>,
    request: &Authorized,
    cost: Cost,
    wait: Duration,
    handler: Pin<&mut impl Future<Output = Result<Response>>>,
) -> Result<Response> {
    let deadline = Instant::now() + wait;
    ticket.reserve(cost, deadline).await?;
    let response = {
        let _seats = ticket.seats(request.user(), request.info(), cost, deadline).await?;
        ticket.run(cost.load, handler).await.unwrap_or_else(IntoResponse::into_response)
    };
    ticket.measure(&response, request.info().is_mutating()).map(|()| response)
}

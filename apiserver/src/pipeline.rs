//! The request pipeline: authentication, classification, authorization, routing, reading the body, waiting for seats
//! ([`crate::request::flow_control`]), the verb's handler and the response headers. A write continues in [`crate::rest::write`].
//! No verb names a kind.

use std::{
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use api::{kind::CREATE_ONLY, status::Status};
use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use http::{Request, request::Parts};
use tokio::time::{Instant, timeout};

use crate::{
    access::audit::{self, Record},
    access::authentication::{self, impersonation, peers::Peer},
    access::authorization::{Attributes, Verdict, node::view},
    error::{Error, Result},
    handlers::{aggregated, cost, resource_metrics, verbs},
    registry::resource::Resources,
    request::flow_control::{Cost, Ticket},
    request::{
        annotations::Annotations,
        info::RequestInfo,
        negotiation::{self, Encoding, Forms},
        route, timeout,
        user::{Fence, UserInfo},
        withdrawal,
    },
    response::{headers, warnings::Warnings},
    rest::call::{Call, forbidden},
    server::Server,
};

/// As in Kubernetes, a request may spend a quarter of its time waiting for seats.
const WAIT_FRACTION: u32 = 4;
const THROTTLE_DELAY: Duration = Duration::from_millis(100);
const REPRESENTATIONS: [&str; 5] = [
    "application/json",
    "application/yaml",
    "application/vnd.kubernetes.protobuf",
    "application/json;stream=watch",
    "application/vnd.kubernetes.protobuf;stream=watch",
];

/// Answers a request.
pub(crate) async fn handle(server: Arc<Server>, request: Request<Body>) -> Response {
    let begin = Instant::now();
    let (mut parts, body) = request.into_parts();
    let mut info = RequestInfo::new(&parts.method, &parts.uri);
    info.applies = negotiation::body_type(&parts.headers) == verbs::patch::APPLY;
    let known = server.storage.resources().served(&info.group, &info.version, &info.resource).is_some();
    let wishes = headers::Wishes::new(&parts, &server.config.surroundings);
    let stays_open = info.is_long_running();
    let time = if stays_open { Ok(timeout::LONGEST) } else { timeout::of(parts.uri.query().unwrap_or_default()) };
    let (mut ticket, mut record) = (None, None);
    if server.auditor.get().is_some() {
        parts.headers.insert(audit::ID_HEADER, wishes.audit_id());
    }
    let result = match time {
        Ok(time) => {
            let served =
                pin!(serve(&server, info.clone(), parts, body, time / WAIT_FRACTION, &mut ticket, &mut record));
            if stays_open {
                served.await
            } else {
                timeout(time, served).await.unwrap_or_else(|_| Err(timeout::exceeded()))
            }
        }
        Err(error) => Box::pin(caller(&server, &info, &mut parts, &mut record)).await.and(Err(error)),
    };
    let mut response = result.unwrap_or_else(IntoResponse::into_response);
    if let Some(record) = record {
        response = Box::pin(record.finish(response, known)).await;
    }
    let response = wishes.fulfil(response);
    server.metrics.finished(&info, known || !info.is_resource, response.status().as_u16(), begin.elapsed());
    match ticket {
        Some(ticket) => ticket.finish(response),
        None => response,
    }
}

/// Whom the request is served as. Opens its audit `record`.
async fn caller(
    server: &Server,
    info: &RequestInfo,
    parts: &mut Parts,
    record: &mut Option<Box<Record>>,
) -> Result<Arc<UserInfo>> {
    if let Some(peer) = parts.extensions.get::<Arc<Peer>>() {
        server.metrics.certificate_used(peer.certificate().not_after - server.config.surroundings.now().as_second());
    }
    let user = server.authenticator.identify(parts).await;
    if let Some(auditor) = server.auditor.get() {
        Box::pin(auditor.open(record, user.as_deref().ok(), info, parts)).await?;
    }
    withdrawal::check(server.storage.store(), info, parts, user.is_ok())?;
    let user = user?;
    let acting = impersonation::impersonate(&server.authorizer, user.clone(), &parts.headers).await?;
    if let Some(record) = record
        && !Arc::ptr_eq(&acting, &user)
    {
        record.impersonates(&acting);
    }
    Ok(acting)
}

/// Leaves the request's `ticket` and `record` with the caller: they outlast the handler and belong to an error's response too.
async fn serve<'a>(
    server: &'a Arc<Server>,
    info: RequestInfo,
    mut parts: Parts,
    body: Body,
    wait: Duration,
    ticket: &mut Option<Ticket<'a>>,
    record: &mut Option<Box<Record>>,
) -> Result<Response> {
    let user = caller(server, &info, &mut parts, record).await?;
    let ticket = ticket.insert(server.flow_control.classify(&user, &info, parts.extensions.get()));
    ticket.open(&info, &parts.uri)?;
    // Every node may have the views; the verbs narrow their response by the same test.
    let is_open = view::is_requested(&user, &info, &parts) || authentication::is_health(&info);
    authorize(server, &user, &info, is_open, record).await?;
    if let Some(backend) = server.aggregation.backend_of(&info) {
        return Box::pin(aggregated::serve(server, &backend, &info, (parts, body), &user)).await;
    }
    if !info.is_resource {
        drop(body);
        let cost = cost::of_path(&info, authentication::is_health(&info));
        let handler = pin!(async { Ok(verbs::path(server, &info, &parts, &user).await) });
        return execute(ticket, &user, &info, cost, wait, handler).await;
    }
    if resource_metrics::is_requested(server, &info) {
        drop(body);
        let handler = pin!(Box::pin(resource_metrics::serve(server, &info, &parts)));
        return execute(ticket, &user, &info, resource_metrics::COST, wait, handler).await;
    }
    let Some(mut call) = route(server, info, parts, user)? else { return Ok(verbs::page_not_found()) };
    let result = if call.info.is_long_running() && call.info.verb != "watch" {
        // As in Kubernetes, a stream to a node takes no seat.
        match Box::pin(crate::rest::admit::connect(&mut call)).await {
            Ok(()) => Box::pin(verbs::serve(&call, body)).await,
            Err(error) => Err(error),
        }
    } else {
        let body = call.info.is_mutating().then_some(body);
        let bytes = if let Some(body) = body { ticket.receive(body).await? } else { Bytes::new() };
        if let Some(record) = record {
            record.body(&bytes, &call.parts.headers);
        }
        if let Err(refusal) = throttle(&call) {
            drop(bytes);
            return Err(Box::pin(slowly(&call, ticket, refusal)).await);
        }
        let cost = cost::of(&call, &bytes);
        execute(ticket, &call.user, &call.info, cost, wait, pin!(verbs::serve(&call, Body::from(bytes)))).await
    };
    let mut response = result.unwrap_or_else(IntoResponse::into_response);
    call.warnings.write(response.headers_mut());
    Ok(response)
}

/// Refuses a writer whom the memory budget throttles, before any object is decoded.
fn throttle(call: &Call) -> Result<()> {
    // Other subresources may delete, as an eviction does, or store nothing.
    let stores =
        matches!((call.info.verb, call.info.subresource.as_str()), ("create" | "update" | "patch", "" | "status"));
    if !stores {
        return Ok(());
    }
    let (storage, namespace, name) = (&call.server.storage, call.namespace(), &call.info.name);
    call.server.memory.throttle(&call.write_of(namespace, name)).or_else(|refusal| {
        // This write may remove the last finalizer.
        let stored = storage.get_in(&storage.view(), &call.resource, namespace, name)?;
        if stored.is_some_and(|stored| stored.header().deleting) { Ok(()) } else { Err(refusal) }
    })
}

/// Delays a refusal, which also slows a client that ignores `Retry-After`. The control plane's workers have other things to do.
async fn slowly(call: &Call, ticket: &mut Ticket<'_>, refusal: Error) -> Error {
    ticket.release_body();
    if call.fence().is_none() {
        tokio::time::sleep(THROTTLE_DELAY).await;
    }
    refusal
}

/// Runs a handler once there are seats for it and memory for its response. The seats are free again when it returns.
async fn execute(
    ticket: &mut Ticket<'_>,
    user: &UserInfo,
    info: &RequestInfo,
    cost: Cost,
    wait: Duration,
    handler: Pin<&mut impl Future<Output = Result<Response>>>,
) -> Result<Response> {
    let deadline = Instant::now() + wait;
    ticket.reserve(cost, deadline).await?;
    let response = {
        let _seats = ticket.seats(user, info, cost, deadline).await?;
        ticket.run(cost.load, handler).await.unwrap_or_else(IntoResponse::into_response)
    };
    ticket.measure(&response, info.is_mutating()).map(|()| response)
}

/// Finds the resource and the encoding; `None` when no such API group is served.
fn route(server: &Arc<Server>, info: RequestInfo, parts: Parts, user: Arc<UserInfo>) -> Result<Option<Call>> {
    server.storage.store().check_sound()?;
    let resources = server.storage.resources();
    // The control plane's own writes, which alone are fenced, reach what is switched off for everybody else.
    let own = parts.extensions.get::<Fence>().is_some();
    let find = if own { Resources::known } else { Resources::served };
    let Some(resource) = find(resources, &info.group, &info.version, &info.resource) else {
        return if resources.has_group(&info.group, &info.version) {
            Err(Status::no_such_resource().into())
        } else {
            Ok(None)
        };
    };
    route::check(&info, resource.kind)?;
    let resource = crate::rest::convert::resource(server, &info, &parts, resource)?;
    let subresource = resource.kind.subresource(&info.subresource);
    if !info.subresource.is_empty() && subresource.is_none() {
        return Err(Status::no_such_resource().into());
    }
    let query = parts.uri.query().unwrap_or_default();
    let forms = Forms {
        protobuf: resource.kind.custom.is_none() || !info.subresource.is_empty() && info.subresource != "status",
        // Questions are answered, not listed.
        table: resource.kind.verbs != CREATE_ONLY,
    };
    let encoding = Encoding::choose(&parts.headers, query, info.verb == "watch", forms)
        .ok_or_else(|| Status::not_acceptable(&REPRESENTATIONS))?;
    let server = server.clone();
    let call = Call { server, info, parts, user, resource, subresource, encoding, warnings: Warnings::default() };
    if !call.resource.kind.deprecation.is_empty() {
        call.warn(call.resource.kind.deprecation);
        Annotations::of(&call.parts.extensions).add(|| ("k8s.io/deprecated", "true"));
    }
    Ok(Some(call))
}

/// `is_open`: the request needs no permission.
async fn authorize(
    server: &Server,
    user: &UserInfo,
    info: &RequestInfo,
    is_open: bool,
    record: &mut Option<Box<Record>>,
) -> Result<()> {
    let attributes = Attributes::from(info);
    let verdict = if is_open { Verdict::local(true) } else { server.authorizer.decide(user, &attributes).await };
    if let Some(record) = record {
        record.authorized(&server.authorizer, user, info, &verdict);
    }
    if verdict.allowed { Ok(()) } else { Err(verdict.refusal(forbidden(user, info, &attributes))) }
}

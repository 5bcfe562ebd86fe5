//! The path of every request, in this order: authentication, authorization, routing, the handler of its verb, the response
//! headers. A write goes on in [`crate::rest::write`]. No verb names a kind.

use std::sync::Arc;

use api::{kind::CREATE_ONLY, status::Status};
use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use http::{Request, request::Parts};
use tokio::time::{Instant, timeout};

use crate::{
    authentication::{self, impersonation},
    authorization::{Attributes, node::routes_view},
    error::Result,
    handlers::verbs,
    registry::resource::Resources,
    request::{
        info::RequestInfo,
        negotiation::{self, Encoding, Forms},
        route, timeout,
        user::{Fence, MASTERS, UserInfo},
    },
    response::{headers, warnings::Warnings},
    rest::call::{Call, forbidden},
    server::Server,
};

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
    let (parts, body) = request.into_parts();
    let mut info = RequestInfo::new(&parts.method, &parts.uri);
    info.applies = negotiation::body_type(&parts.headers) == verbs::patch::APPLY;
    let known = server.storage.resources().served(&info.group, &info.version, &info.resource).is_some();
    let wishes = headers::Wishes::new(&parts, &server.config.surroundings);
    let result = if info.is_long_running() {
        serve(&server, info.clone(), parts, body).await
    } else {
        match timeout::of(parts.uri.query().unwrap_or_default()) {
            Ok(time) => timeout(time, serve(&server, info.clone(), parts, body))
                .await
                .unwrap_or_else(|_| Err(timeout::exceeded())),
            Err(error) => Err(error),
        }
    };
    let response = wishes.fulfil(result.unwrap_or_else(IntoResponse::into_response));
    server.metrics.finished(&info, known || !info.is_resource, response.status().as_u16(), begin.elapsed());
    response
}

async fn serve(server: &Arc<Server>, info: RequestInfo, mut parts: Parts, body: Body) -> Result<Response> {
    let user = server.authenticator.authenticate(&mut parts)?;
    let user = impersonation::impersonate(&server.authorizer, user, &parts.headers)?;
    let exempt = info.is_long_running() || user.in_group(MASTERS);
    let place = if exempt { None } else { Some(server.limits.enter(info.verb)) };
    if matches!(place, Some(None)) {
        return Err(Status::too_many_requests("Too many requests, please try again later.", 1).into());
    }
    // Every node may have that view; the verbs narrow their response by the same test.
    if !routes_view::is_requested(&user, &info, &parts) {
        authorize(server, &user, &info)?;
    }
    if !info.is_resource {
        return Ok(verbs::path(server, &info, &parts, &user).await);
    }
    server.storage.store().check_sound()?;
    let resources = server.storage.resources();
    // The control plane's own writes, which alone are fenced, reach what is switched off for everybody else.
    let own = parts.extensions.get::<Fence>().is_some();
    let find = if own { Resources::known } else { Resources::served };
    let Some(resource) = find(resources, &info.group, &info.version, &info.resource) else {
        return if resources.has_group(&info.group, &info.version) {
            Err(Status::no_such_resource().into())
        } else {
            Ok(verbs::page_not_found())
        };
    };
    route::check(&info, resource.kind)?;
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
    }
    let mut response = verbs::serve(&call, body).await.unwrap_or_else(IntoResponse::into_response);
    call.warnings.write(response.headers_mut());
    Ok(response)
}

fn authorize(server: &Server, user: &UserInfo, info: &RequestInfo) -> Result<()> {
    let attributes = Attributes::from(info);
    if authentication::is_health(info) || server.authorizer.allows(user, &attributes) {
        return Ok(());
    }
    Err(forbidden(user, info, &attributes))
}

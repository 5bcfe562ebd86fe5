//! Authentication and authorization for the kubelet API.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::{Request, State};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec};
use kontiki_api::{
    image_sharing,
    node_identity::{NODE_PREFIX, NODES},
};
use kube::api::PostParams;

use super::tokens::Tokens;
use crate::base::config::Config;

/// The name in the certificates with which masters call.
const MASTERS: &str = "kontiki:kubelet-client";
const ADMINISTRATORS: &str = "system:masters";
/// Where a GET does more than look.
const ACTING: [&str; 4] = ["/exec/", "/attach/", "/portForward/", "/podConnect/"];

/// Paths below these have a subresource of their own; `nodes/proxy` allows them too.
const SUBRESOURCES: [&str; 6] = ["configz", "healthz", "log", "metrics", "pods", "stats"];
const PROXY: &str = "proxy";

/// What decides about requests.
pub(super) struct Authorizer {
    config: Arc<Config>,
    tokens: Tokens,
}

impl Authorizer {
    pub(super) fn new(config: Arc<Config>) -> Arc<Self> {
        Arc::new(Self { tokens: Tokens::new(config.client.clone()), config })
    }
}

/// Whether a request on this connection was allowed by its token.
#[derive(Clone, Default)]
pub(super) struct TokenAccepted(Arc<AtomicBool>);

impl TokenAccepted {
    pub(super) fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The caller, from its certificate or token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) user: String,
    pub(crate) groups: Vec<String>,
}

impl Identity {
    /// Common name and organizations of a verified certificate. With a second name or an unreadable group it names nobody.
    pub(crate) fn of_certificate(der: &[u8]) -> Option<Self> {
        let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
        let subject = certificate.subject();
        let [name] = Vec::from_iter(subject.iter_common_name())[..] else { return None };
        let user = name.as_str().ok()?.to_owned();
        let groups = subject.iter_organization().map(|group| group.as_str().ok().map(str::to_owned));
        let groups = groups.collect::<Option<_>>()?;
        Some(Self { user, groups })
    }

    /// The node that it is, if it is one.
    pub(crate) fn node(&self) -> Option<&str> {
        self.user.strip_prefix(NODE_PREFIX).filter(|_| self.groups.iter().any(|group| group == NODES))
    }

    pub(super) fn is_trusted(&self) -> bool {
        self.user == MASTERS || self.groups.iter().any(|group| group == ADMINISTRATORS)
    }
}

/// Lets a request through, or answers as the kubelet does.
pub(super) async fn authorize(State(authorizer): State<Arc<Authorizer>>, request: Request, next: Next) -> Response {
    let identity = match request.extensions().get::<Identity>().cloned() {
        Some(identity) if identity.is_trusted() => return next.run(request).await,
        Some(identity) if identity.node().is_some() && request.uri().path() == image_sharing::CONTENT_PATH => {
            return next.run(request).await;
        }
        // No role opens these.
        _ if request.uri().path().starts_with(image_sharing::PATH_PREFIX) => {
            return (StatusCode::FORBIDDEN, "Forbidden: only masters and nodes may ask for images").into_response();
        }
        Some(identity) => identity,
        // Probes and load balancers have no credentials.
        None if request.uri().path() == "/healthz" && !request.headers().contains_key(header::AUTHORIZATION) => {
            return next.run(request).await;
        }
        None => {
            let token = bearer_token(request.headers()).unwrap_or_default().to_owned();
            match authorizer.tokens.authenticate(&token).await {
                Ok(Some(identity)) => identity,
                Ok(None) => return (StatusCode::UNAUTHORIZED, "Unauthorized").into_response(),
                Err(error) => {
                    tracing::debug!(%error, "cannot check a token with the API server");
                    return (StatusCode::INTERNAL_SERVER_ERROR, "Authentication error").into_response();
                }
            }
        }
    };
    let (verb, subresource) = (verb(request.method(), request.uri().path()), subresource(request.uri().path()));
    let mut allowed = review(&authorizer.config, &identity, verb, subresource).await;
    if subresource != PROXY && matches!(allowed, Ok(false)) {
        allowed = review(&authorizer.config, &identity, verb, PROXY).await;
    }
    match allowed {
        Ok(true) => {
            if let Some(token) = request.extensions().get::<TokenAccepted>() {
                token.0.store(true, Ordering::Relaxed);
            }
            next.run(request).await
        }
        Ok(false) => {
            let (user, node) = (&identity.user, &authorizer.config.node_name);
            let text =
                format!("Forbidden (user={user}, verb={verb}, resource=nodes, subresource={subresource}, name={node})");
            (StatusCode::FORBIDDEN, text).into_response()
        }
        Err(error) => {
            tracing::warn!(%error, user = identity.user, "cannot check access to the kubelet API with the API server");
            (StatusCode::INTERNAL_SERVER_ERROR, "Authorization error").into_response()
        }
    }
}

fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token)
}

fn subresource(path: &str) -> &'static str {
    let first = match path.split('/').nth(1).unwrap_or_default() {
        "runningpods" => "pods",
        "logs" => "log",
        other => other,
    };
    SUBRESOURCES.into_iter().find(|name| *name == first).unwrap_or(PROXY)
}

fn verb(method: &Method, path: &str) -> &'static str {
    match *method {
        // To run a program is to create something, whatever method begins the stream.
        _ if ACTING.iter().any(|prefix| path.starts_with(prefix)) => "create",
        Method::GET | Method::HEAD => "get",
        Method::PUT => "update",
        Method::PATCH => "patch",
        Method::DELETE => "delete",
        _ => "create",
    }
}

async fn review(config: &Config, identity: &Identity, verb: &str, subresource: &str) -> Result<bool, kube::Error> {
    let review = SubjectAccessReview {
        spec: SubjectAccessReviewSpec {
            user: Some(identity.user.clone()),
            groups: Some(identity.groups.clone()),
            resource_attributes: Some(ResourceAttributes {
                resource: Some("nodes".to_owned()),
                subresource: Some(subresource.to_owned()),
                name: Some(config.node_name.clone()),
                verb: Some(verb.to_owned()),
                ..ResourceAttributes::default()
            }),
            ..SubjectAccessReviewSpec::default()
        },
        ..SubjectAccessReview::default()
    };
    let reviews: kube::Api<SubjectAccessReview> = kube::Api::all(config.client.clone());
    let answer = reviews.create(&PostParams::default(), &review).await?;
    Ok(answer.status.is_some_and(|status| status.allowed))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, DnValue, KeyPair};

    use super::*;

    #[test]
    fn only_some_paths_have_their_own_subresource() {
        let paths =
            ["/metrics", "/metrics/cadvisor", "/stats/summary", "/pods", "/exec/metrics/a/b", "/podConnect/a/b"];
        assert_eq!(paths.map(subresource), ["metrics", "metrics", "stats", "pods", "proxy", "proxy"]);
        assert_eq!(["/healthz", "/logs/", "/configz"].map(subresource), ["healthz", "log", "configz"]);
    }

    #[test]
    fn a_certificate_with_an_unreadable_group_or_a_second_name_names_nobody() {
        for (attribute, value, is_read) in [
            (DnType::OrganizationName, DnValue::from("büro"), true),
            (DnType::OrganizationName, DnValue::BmpString("büro".try_into().unwrap()), false),
            (DnType::CustomDnType(vec![2, 5, 4, 3]), DnValue::from("admin"), false),
        ] {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(attribute, value);
            let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            assert_eq!(Identity::of_certificate(certificate.der()).is_some(), is_read);
        }
    }

    #[test]
    fn masters_and_administrators_are_trusted() {
        for (user, groups, trusted) in [
            ("kontiki:kubelet-client", vec![], true),
            ("admin", vec!["system:masters"], true),
            ("system:node:n1", vec!["system:nodes"], false),
        ] {
            let groups = groups.into_iter().map(str::to_owned).collect();
            assert_eq!(Identity { user: user.to_owned(), groups }.is_trusted(), trusted, "{user}");
        }
    }
}

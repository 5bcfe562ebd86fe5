//! `token`: issues a service account token (TokenRequest), optionally bound to an object.

use api::status::{Grouped, Status};
use apimachinery::{
    Object,
    stored::Part,
    validation::{Errors, Path},
    view::{
        View as _,
        authentication::v1::{BoundObjectReference, TokenRequest},
        core::v1::PodSpec,
    },
};
use axum::{body::Body, response::Response};
use http::StatusCode;
use jiff::{SignedDuration, Timestamp};

use super::posted;
use crate::{
    access::authentication::service_account::{Claims, Private, Reference},
    admission::{Operation, node_restriction::credentials, service_account::TOKEN_SECONDS},
    error::Result,
    registry::random,
    request::{options::WriteOptions, user::SERVICE_ACCOUNT_PREFIX},
    response::{encode, headers::respond},
    rest::{admit, context::RequestContext},
};

const SHORTEST: i64 = 600;
const LONGEST: i64 = 1 << 32;
const USUAL: i64 = 3600;
const EXTENDED: i64 = 365 * 24 * 3600;

pub(super) async fn create(context: &RequestContext, body: Body) -> Result<Response> {
    let options = WriteOptions::parse(context.query(), "CreateOptions")?;
    let mut request = posted(context, body, "").await?;
    admit::create(context, &mut request).await?;
    check_own("name", request.name(), context.name())?;
    check_own("namespace", request.namespace(), context.namespace())?;
    let account = context.target().latest().await?.object;
    check_uid(&request, &account)?;
    credentials::admit_token(&context.target().change(Operation::Create, None), &request)?;
    let spec = TokenRequest::of(&request).spec();
    let seconds = spec.expiration_seconds().unwrap_or(USUAL);
    check(&request, seconds)?;
    let keys = &context.server.keys;
    let mut audiences = spec.audiences().to_strings();
    if audiences.is_empty() {
        audiences.push(keys.issuer().to_owned());
    }
    let (pod, secret, node) = bound(context, spec.bound_object_ref(), account.name()).await?;
    let now = context.env().now();
    let expires = now.checked_add(SignedDuration::from_secs(seconds)).unwrap_or(Timestamp::MAX);
    // As in Kubernetes, a pod's default token outlasts the expiry in the response, since some programs read it only once.
    let is_extended = pod.is_some() && seconds == TOKEN_SECONDS && audiences.iter().all(|it| it == keys.issuer());
    let claims = Claims {
        aud: audiences.clone(),
        exp: if is_extended { now.as_second() + EXTENDED } else { expires.as_second() },
        iat: now.as_second(),
        iss: keys.issuer().to_owned(),
        jti: random::uuid(context.env()),
        kubernetes: Private {
            namespace: account.namespace().to_owned(),
            node,
            pod,
            secret,
            serviceaccount: Reference { name: account.name().to_owned(), uid: account.uid().to_owned() },
        },
        nbf: now.as_second(),
        sub: format!("{SERVICE_ACCOUNT_PREFIX}{}:{}", account.namespace(), account.name()),
    };
    let token = keys.sign(&claims).map_err(Status::internal)?;
    let mut response = TokenRequest::edit(&mut request);
    response.metadata().name().set(account.name());
    response.metadata().namespace().set(account.namespace());
    response.metadata().creation_timestamp().set(apimachinery::time::format(now));
    response.spec().audiences().set(audiences);
    response.spec().expiration_seconds().set(seconds);
    response.status().unset();
    if !options.dry_run {
        response.status().token().set(token);
    }
    response.status().expiration_timestamp().set(apimachinery::time::format(expires));
    Ok(respond(StatusCode::CREATED, context.encoding, encode::body(&request, context.encoding).into()))
}

fn check(request: &Object, seconds: i64) -> Result<()> {
    let why = match seconds {
        ..SHORTEST => "may not specify a duration less than 10 minutes",
        SHORTEST..=LONGEST => return Ok(()),
        _ => "may not specify a duration larger than 2^32 seconds",
    };
    let mut errors = Errors::default();
    errors.invalid(&Path::SPEC.field("expirationSeconds"), seconds, why);
    Err(Status::invalid(kind(), request.name(), &errors).into())
}

/// What the body says of the account must be what the URL says.
fn check_own(field: &str, given: &str, own: &str) -> Result<()> {
    if given.is_empty() || given == own {
        return Ok(());
    }
    let mut errors = Errors::default();
    let detail = format!("must match the service account {field} if specified");
    errors.invalid(&Path::METADATA.field(field), given, detail);
    Err(Status::invalid(kind(), own, &errors).into())
}

/// A request that names a UID is not meant for a later account of the same name.
fn check_uid(request: &Object, account: &Object) -> Result<()> {
    let given = request.uid();
    let own = account.uid();
    if given.is_empty() || given == own {
        return Ok(());
    }

    let why = format!("the UID in the token request ({given}) does not match the UID of the service account ({own})");
    Err(Status::conflict(kind(), account.name(), &why).into())
}

fn kind() -> Grouped<'static> {
    Grouped::new("authentication.k8s.io", "TokenRequest")
}

type Bound = (Option<Reference>, Option<Reference>, Option<Reference>);

/// What the token is bound to: a pod (with the node it runs on), a secret or a node, if the request says so.
async fn bound(context: &RequestContext, target: BoundObjectReference<'_>, account: &str) -> Result<Bound> {
    let Some(target) = target.present() else { return Ok((None, None, None)) };
    let kind = target.kind();
    let name = target.name();
    let storage = &context.server.storage;
    let (group, version) = apimachinery::schema::split_api_version(target.api_version());
    let plural = match (group, kind) {
        ("", "Pod") => "pods",
        ("", "Secret") => "secrets",
        ("", "Node") => "nodes",
        _ => {
            let message = format!("cannot bind token to object of type {group}/{version}, Kind={kind}");
            return Err(Status::bad_request(message).into());
        }
    };
    let namespace = if kind == "Node" { "" } else { context.namespace() };
    let read = || storage.local("", plural, namespace, name);
    let mut object = read();
    if object.is_none() {
        storage.barrier().await?;
        object = read();
    }
    let Some(object) = object else {
        return Err(Status::not_found(Grouped::new("", plural), name).into());
    };
    let uid = object.header().uid.to_string();
    let asked = target.uid();
    if !asked.is_empty() && asked != uid {
        let why = format!(
            "the UID in the bound object reference ({asked}) does not match the UID in record. The object might have been deleted and then recreated"
        );
        return Err(Status::conflict(Grouped::new("", kind), name, &why).into());
    }
    let reference = Reference { name: name.to_owned(), uid };
    match kind {
        "Secret" => return Ok((None, Some(reference), None)),
        "Node" => return Ok((None, None, Some(reference))),
        _ => {}
    }
    let spec = object.decode_part(Part::Spec, PodSpec::TYPE).map_err(Status::internal)?;
    let spec = PodSpec::of(&spec);
    if spec.service_account_name() != account {
        let message = format!(
            "cannot bind token for serviceaccount {account:?} to pod running with different serviceaccount name."
        );
        return Err(Status::bad_request(message).into());
    }
    let node = spec.node_name().to_owned();
    if node.is_empty() {
        return Ok((Some(reference), None, None));
    }
    let uid = storage.local_uid("", "nodes", "", &node).unwrap_or_default();
    Ok((Some(reference), None, Some(Reference { name: node, uid })))
}

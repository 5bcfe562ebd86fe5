//! PATCH in its four forms: JSON patch, merge patch, strategic merge patch, server-side apply.

use api::{
    managed_fields, patch,
    status::{Grouped, Status},
};
use apimachinery::{
    Object,
    codec::json::{self, Decoded, Problem},
    validation::{Errors, Path},
    view::{self, View as _, meta::v1::ObjectMeta},
};
use axum::{body::Body, response::Response};
use bytes::Bytes;
use http::StatusCode;

use crate::{
    error::{Error, Result},
    request::{
        body::{self, Expected},
        negotiation::{self, APPLY},
        options::{FieldValidation, WriteOptions, parse_revision},
    },
    rest::{
        context::{Live, RequestContext, Written},
        field_manager,
        write::{Draft, Presence, write},
    },
};

const JSON: &str = "application/json-patch+json";
const MERGE: &str = "application/merge-patch+json";
const STRATEGIC: &str = "application/strategic-merge-patch+json";

type Apply = fn(&Object, &[u8]) -> Result<Decoded, patch::Error>;

pub(crate) async fn patch(context: &RequestContext, body: Body) -> Result<Response> {
    let written = patched(context, body).await?;
    let code = if written.created { StatusCode::CREATED } else { StatusCode::OK };
    Ok(context.answer_written(code, written))
}

async fn patched(context: &RequestContext, body: Body) -> Result<Written> {
    let options = WriteOptions::parse(context.query(), "PatchOptions")?;
    if context.info().applies() {
        return server_side_apply(context, body, &options).await;
    }
    let apply = form(context)?;
    let bytes = body::read(body).await?;
    let draft = |live: Option<&Live>| {
        let live = live.ok_or_else(|| context.not_found())?;
        let object = apply_to(context, &live.object, &bytes, apply, &options)?;
        let revision = parse_revision(object.resource_version())?;
        super::update::check_revision(context, revision)?;
        Ok(Draft { object, owned: false, revision })
    };
    write(context.target(), Presence::Present, &options, &draft).await
}

/// The object a patch makes of another one, with defaults.
pub(crate) fn apply_to(
    context: &RequestContext,
    object: &Object,
    bytes: &Bytes,
    apply: Apply,
    options: &WriteOptions,
) -> Result<Object> {
    body::check_size(bytes)?;
    let mut decoded = apply(object, bytes).map_err(|error| refused(&error, bytes))?;
    decoded.forgive(context.resource.kind.retired);
    let Decoded { object: mut patched, problems } = decoded;
    if patched.kind != object.kind || patched.api_version != object.api_version {
        return Err(Status::bad_request("a patch may not change apiVersion or kind").into());
    }
    let problems: Vec<String> = problems.iter().map(Problem::to_string).collect();
    match options.field_validation {
        FieldValidation::Strict if !problems.is_empty() => {
            return Err(invalid_patch(bytes, &format!("strict decoding error: {}", problems.join(", "))));
        }
        FieldValidation::Warn => problems.into_iter().for_each(|problem| context.warn(problem)),
        FieldValidation::Strict | FieldValidation::Ignore => {}
    }
    super::check_namespace(context, &mut patched)?;
    super::check_name(context, &patched)?;
    context.resource.kind.default(&mut patched);
    Ok(patched)
}

/// The patch function for the request's content type.
pub(crate) fn form(context: &RequestContext) -> Result<Apply> {
    if context.query().flag("force").is_some() {
        return Err(invalid_options("force", "may not be specified for non-apply patch", false));
    }
    match negotiation::body_type(context.headers()).as_str() {
        JSON => Ok(patch::json_patch),
        MERGE => Ok(patch::merge_patch),
        _ if context.resource.kind.custom.is_some() => {
            Err(Status::unsupported_media_type(&[JSON, MERGE, APPLY]).into())
        }
        STRATEGIC => Ok(patch::strategic_merge_patch),
        _ => Err(Status::unsupported_patch().into()),
    }
}

fn refused(error: &patch::Error, bytes: &[u8]) -> Error {
    match error {
        patch::Error::Syntax(_) | patch::Error::Malformed(_) => Status::bad_request(error.to_string()).into(),
        patch::Error::TooManyOperations(_) => {
            let message = format!("Request entity too large: {error}");
            Status::failure(api::status::Reason::RequestEntityTooLarge, message).into()
        }
        patch::Error::Inapplicable(_) => Status::rejected().into(),
        patch::Error::Result(_) => invalid_patch(bytes, &error.to_string()),
    }
}

fn invalid_patch(bytes: &[u8], why: &str) -> Error {
    let mut errors = Errors::default();
    errors.invalid(&Path::Root.field("patch"), String::from_utf8_lossy(bytes).into_owned(), why);
    Status::invalid(Grouped::new("", ""), "", &errors).into()
}

fn invalid_options(field: &str, why: &str, required: bool) -> Error {
    let mut errors = Errors::default();
    let path = Path::Root.field(field);
    if required {
        errors.required(&path, why)
    } else {
        errors.forbidden(&path, why)
    }
    Status::invalid(Grouped::new("meta.k8s.io", "PatchOptions"), "", &errors).into()
}

/// Decodes what is applied, zeros too, for the manager owns what was written. A field that the schema lacks is refused
/// whatever the client thinks of such fields: nobody could own it.
fn applied_object(
    context: &RequestContext,
    (yaml, json): (&[u8], &[u8]),
    expected: &Expected<'_>,
    validation: FieldValidation,
) -> Result<Object> {
    let meta = json::peek_type_meta(json).map_err(|error| Status::bad_request(error.to_string()))?;
    if *meta.api_version != *expected.api_version() {
        let (given, own) = (&meta.api_version, expected.api_version());
        let message =
            format!("Incorrect version specified in apply patch. Specified patch version: {given}, expected: {own}");
        return Err(Status::bad_request(message).into());
    }
    if meta.kind.is_empty() {
        return Err(Status::bad_request("kind must be given in a server-side apply").into());
    }
    body::check_kind(&meta.api_version, &meta.kind, expected)?;
    let keep = json::Options { check: true, keep_zeros: true };
    let mut decoded = json::decode(expected.ty, json, keep).map_err(|error| Status::bad_request(error.to_string()))?;
    decoded.forgive(expected.retired);
    let Decoded { mut object, problems } = decoded;
    let mut unknown = problems.iter().filter_map(|problem| match problem {
        Problem::Unknown(path) => Some(format!(".{path}: field not declared in schema")),
        Problem::Duplicate(_) => None,
    });
    if let Some(first) = unknown.next() {
        let rest: Vec<String> = unknown.collect();
        let all = if rest.is_empty() { first } else { format!("errors:\n  {first}\n  {}", rest.join("\n  ")) };
        let Expected { group, version, kind, .. } = expected;
        let place = format!("{}/{}; {group}/{version}, Kind={kind}", context.namespace(), object.name());
        return Err(Status::unknown(format!("failed to create typed patch object ({place}): {all}")).into());
    }
    let mut repeated = body::duplicate_keys(yaml, &problems);
    // Keys such as 1 and "1" are the same only in JSON.
    if repeated.is_empty() {
        repeated.extend(problems.iter().map(Problem::to_string));
    }
    match validation {
        FieldValidation::Strict if !repeated.is_empty() => {
            let message =
                format!("error strict decoding YAML: error converting YAML to JSON: {}", body::yaml_errors(&repeated));
            return Err(Status::bad_request(message).into());
        }
        FieldValidation::Warn => repeated.into_iter().for_each(|problem| context.warn(problem)),
        FieldValidation::Strict | FieldValidation::Ignore => {}
    }
    // As it is stored: the same quantity in other words changes nothing.
    object.body.canonical_quantities();
    Ok(object)
}

/// The configuration of a server-side apply, for what the URL names, and the JSON that it was read from.
pub(crate) async fn configuration(
    context: &RequestContext,
    body: Body,
    expected: &Expected<'_>,
    options: &WriteOptions,
) -> Result<(Object, Vec<u8>)> {
    if options.field_manager.is_empty() {
        return Err(invalid_options("fieldManager", "is required for apply patch", true));
    }
    let yaml = body::read(body).await?;
    let json = body::yaml(&yaml)?;
    let mut applied = applied_object(context, (&yaml[..], &json[..]), expected, options.field_validation)?;
    super::check_namespace(context, &mut applied)?;
    if applied.metadata().is_some_and(|metadata| metadata.get("name").is_some_and(|name| name.as_str().is_some())) {
        super::check_name(context, &applied)?;
    }
    if view::metadata(&applied).managed_fields().as_node().is_some() {
        return Err(Status::bad_request("metadata.managedFields must be nil").into());
    }
    Ok((applied, json))
}

async fn server_side_apply(context: &RequestContext, body: Body, options: &WriteOptions) -> Result<Written> {
    let kind = context.resource.kind;
    let name = context.name();
    let (mut applied, json) = configuration(context, body, &Expected::of(kind), options).await?;
    let is_named = !applied.name().is_empty();
    ObjectMeta::edit(applied.metadata_mut()).name().set(name);
    let revision = parse_revision(applied.resource_version())?.filter(|revision| *revision > 0);
    let draft = |live: Option<&Live>| {
        if live.is_none() && !applied.uid().is_empty() {
            let uid = applied.uid();
            let why =
                format!("uid mismatch: the provided object specified uid {uid}, and no existing object was found");
            return Err(Status::conflict(kind.resource(), name, &why).into());
        }
        if live.is_none() && !is_named {
            return Err(Status::bad_request("metadata.name must be given to create an object").into());
        }
        super::update::check_identity(context, &applied, live)?;
        let mut object = field_manager::apply(context, live, &applied, options)?;
        // A status is no configuration that a client could go on from.
        if context.subresource.is_none() {
            managed_fields::renew_last_applied(&options.field_manager, &mut object, &json);
        }
        Ok(Draft { object, owned: true, revision })
    };
    let presence = if context.subresource.is_some() { Presence::Present } else { Presence::Either };
    write(context.target(), presence, options, &draft).await
}

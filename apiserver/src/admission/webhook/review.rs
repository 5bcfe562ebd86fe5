//! AdmissionReview: writes the request, and checks the response.

use std::collections::BTreeMap;

use api::status::{Cause, Details, Reason, Status};
use apimachinery::{
    codec::json,
    size::{self, clip},
    view::{View as _, meta},
};
use base64::{Engine, prelude::BASE64_STANDARD};
use serde::Deserialize;
use serde_json::Value;

use super::Invocation;
use crate::remote::service_dialer::webhook::Envelope;

/// A denial's message is cut to this many bytes.
const MESSAGE_MAX: usize = 256 * 1024;
/// Other text from a webhook is cut to this many bytes in a message.
const QUOTE_MAX: usize = 1024;
/// Further warnings and audit annotations of one response are dropped.
const NOTES_MAX: usize = 256;
/// What a response is checked against.
pub(super) struct Sent<'a> {
    pub protocol: &'a str,
    pub uid: &'a str,
    pub webhook: &'a str,
    pub mutating: bool,
}

/// A valid response.
pub(super) struct Verdict {
    /// `None` if the request is allowed.
    pub denial: Option<Box<Status>>,
    /// A JSON patch with at least one operation.
    pub patch: Option<Vec<u8>>,
    pub warnings: Vec<String>,
    pub annotations: Vec<(String, String)>,
}

/// Every member may be null.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    uid: Option<String>,
    allowed: Option<bool>,
    status: Option<Value>,
    patch: Option<Patch>,
    patch_type: Option<String>,
    warnings: Option<Vec<String>>,
    audit_annotations: Option<BTreeMap<String, String>>,
}

/// Go reads both forms as bytes, and kube-rs writes the second.
#[derive(Deserialize)]
#[serde(untagged)]
enum Patch {
    Base64(String),
    Bytes(Vec<u8>),
}

pub(super) fn request(protocol: &str, uid: &str, invocation: &Invocation<'_>) -> Vec<u8> {
    let mut out = Vec::with_capacity(4096);
    let head =
        format!(r#"{{"kind":"AdmissionReview","apiVersion":"admission.k8s.io/{protocol}","request":{{"uid":"{uid}""#);
    out.extend_from_slice(head.as_bytes());
    for (name, object) in [(r#","object":"#, invocation.object), (r#","oldObject":"#, invocation.old)] {
        out.extend_from_slice(name.as_bytes());
        match object {
            Some(object) => json::write_object(&mut out, object),
            None => out.extend_from_slice(b"null"),
        }
    }
    // The attributes' closing brace closes the request.
    let attributes = serde_json::to_vec(&invocation.request.attributes(invocation.kind)).unwrap_or_default();
    out.push(b',');
    out.extend_from_slice(attributes.get(1..).unwrap_or_default());
    out.push(b'}');
    out
}

/// Parses and checks a response.
pub(super) fn verdict(sent: &Sent<'_>, body: &[u8]) -> Result<Verdict, String> {
    let unreadable =
        |error: &dyn std::fmt::Display| format!("failed to call webhook: {}", clip(&error.to_string(), QUOTE_MAX));
    let invalid = |error: String| format!("received invalid webhook response: {}", clip(&error, QUOTE_MAX));
    // Go decodes an empty body as an empty review.
    let envelope =
        Envelope::parse(if body.is_empty() { b"{}".as_slice() } else { body }).map_err(|error| unreadable(&error))?;
    let response = envelope.response.ok_or_else(|| invalid("webhook response was absent".to_owned()))?;
    let mut response: Response = parse(response).map_err(|error| unreadable(&error))?;
    let patch = match response.patch.take() {
        Some(Patch::Base64(text)) => {
            let decoded = BASE64_STANDARD.decode(text.replace(['\r', '\n'], ""));
            decoded.map_err(|error| unreadable(&format!("response.patch is not base64: {error}")))?
        }
        Some(Patch::Bytes(bytes)) => bytes,
        None => Vec::new(),
    };
    // Version v1beta1 never required any of this.
    if sent.protocol == "v1" {
        check_v1(sent, &envelope, &response, !patch.is_empty()).map_err(invalid)?;
    }
    let allowed = response.allowed == Some(true);
    let applies = allowed && sent.mutating && has_operations(&patch)?;
    if let Some(other) = response.patch_type.filter(|name| applies && sent.protocol == "v1" && name != "JSONPatch") {
        return Err(format!("unsupported patch type {:?}", clip(&other, QUOTE_MAX)));
    }
    Ok(Verdict {
        denial: (!allowed).then(|| Box::new(denial(sent.webhook, &response.status.unwrap_or_default()))),
        patch: applies.then_some(patch),
        warnings: response.warnings.into_iter().flatten().take(NOTES_MAX).collect(),
        annotations: response.audit_annotations.into_iter().flatten().take(NOTES_MAX).collect(),
    })
}

/// Refuses a text with so many values that it would take far more memory than its length.
fn parse(text: &str) -> Result<Response, String> {
    size::check_json(text.as_bytes()).map_err(|_| "the response has too many values".to_owned())?;
    serde_json::from_str(text).map_err(|error| error.to_string())
}

fn check_v1(sent: &Sent<'_>, envelope: &Envelope<'_>, response: &Response, has_patch: bool) -> Result<(), String> {
    let uid = response.uid.as_deref().unwrap_or_default();
    if uid != sent.uid {
        return Err(format!("expected response.uid={:?}, got {uid:?}", sent.uid));
    }
    envelope.check_type("admission.k8s.io/v1", "AdmissionReview")?;
    let problem = match (sent.mutating, has_patch, response.patch_type.as_deref()) {
        (true, true, None) => "webhook returned response.patch but not response.patchType",
        (true, false, Some(_)) => "webhook returned response.patchType but not response.patch",
        (true, true, Some("")) => "webhook returned invalid response.patchType of \"\"",
        (false, true, _) => "validating webhook may not return response.patch",
        (false, false, Some(_)) => "validating webhook may not return response.patchType",
        _ => return Ok(()),
    };
    Err(problem.to_owned())
}

/// Whether a patch does anything. It is an error if it is not a list of operations.
fn has_operations(patch: &[u8]) -> Result<bool, String> {
    if patch.is_empty() {
        return Ok(false);
    }
    let undecodable =
        |error: &str| format!("received undecodable patch in webhook response: {}", clip(error, QUOTE_MAX));
    size::check_json(patch).map_err(|_| undecodable("it has too many values"))?;

    let text = String::from_utf8_lossy(patch);
    let operations = json::elements(&text).map_err(|error| undecodable(&error.to_string()))?;
    if operations.iter().any(|operation| !operation.starts_with('{')) {
        return Err(undecodable("an operation is not an object"));
    }
    Ok(!operations.is_empty())
}

/// The client's error, from the webhook's `status`.
fn denial(webhook: &str, given: &Value) -> Status {
    let given = meta::v1::Status::of(given);
    let text = |text: &str| clip(text, MESSAGE_MAX).to_owned();
    let message = text(given.message());
    let reason = text(given.reason());
    let denied = format!("admission webhook {webhook:?} denied the request");
    let mut status = Status::unknown(match [&message, &reason].into_iter().find(|text| !text.is_empty()) {
        Some(explanation) => format!("{denied}: {explanation}"),
        None => format!("{denied} without explanation"),
    });
    status.reason = Reason::named(&reason);
    let code = u16::try_from(given.code()).ok();
    status.code = code.filter(|code| (400..1000).contains(code)).unwrap_or(400);
    let details = given.details();
    let cause = |cause: meta::v1::StatusCause<'_>| Cause {
        reason: text(cause.reason()),
        message: text(cause.message()),
        field: text(cause.field()),
    };
    status.details = details.as_json().is_some_and(Value::is_object).then(|| Details {
        name: text(details.name()),
        group: text(details.group()),
        kind: text(details.kind()),
        uid: text(details.uid()),
        causes: details.causes().iter().map(cause).collect(),
        retry_after_seconds: u32::try_from(details.retry_after_seconds()).unwrap_or(0),
    });
    status
}

//! ConversionReview: writes the request, and checks the response.

use api::kind::Kind;
use apimachinery::{
    Object,
    codec::json,
    meta,
    validation::{Errors, Path},
    view::{View as _, meta::v1::ObjectMeta},
};
use serde::Deserialize;

use crate::remote::service_dialer::webhook::Envelope;

/// A webhook's message is cut to this many characters.
const MESSAGE_MAX: usize = 4096;

#[derive(Deserialize)]
struct Response {
    uid: Option<String>,
    result: Option<Outcome>,
}

#[derive(Deserialize, Default)]
struct Outcome {
    status: Option<String>,
    message: Option<String>,
}

pub(super) fn request(protocol: &str, uid: &str, objects: &[Object], to: &Kind) -> Vec<u8> {
    let desired = to.api_version();
    let mut out = format!(
        r#"{{"kind":"ConversionReview","apiVersion":"apiextensions.k8s.io/{protocol}","request":{{"uid":"{uid}","desiredAPIVersion":"{desired}","objects":["#
    )
    .into_bytes();
    for (index, object) in objects.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        json::write_object(&mut out, object);
    }
    out.extend_from_slice(b"]}}");
    out
}

/// The converted objects, pruned to the schema of `to`. An error continues the sentence "conversion webhook for KIND".
pub(super) fn response(
    protocol: &str,
    uid: &str,
    body: &[u8],
    originals: &[Object],
    to: &Kind,
) -> Result<Vec<Object>, String> {
    let converted = converted(protocol, uid, body).map_err(|error| format!("failed: {error:.MESSAGE_MAX$}"))?;
    if converted.len() != originals.len() {
        return Err(format!("returned {} objects, expected {}", converted.len(), originals.len()));
    }
    let mut objects = Vec::with_capacity(originals.len());
    for (index, (raw, original)) in converted.into_iter().zip(originals).enumerate() {
        let invalid = |error: String| format!("returned invalid object at index {index}: {error:.MESSAGE_MAX$}");
        let mut object = decode(raw.as_bytes(), to).map_err(invalid)?;
        check_identity(original, &object).map_err(|error| format!("returned invalid object: {error:.MESSAGE_MAX$}"))?;
        restore_metadata(original, &mut object)
            .map_err(|error| format!("returned invalid metadata: {error:.MESSAGE_MAX$}"))?;
        objects.push(object);
    }
    Ok(objects)
}

fn converted<'a>(protocol: &str, uid: &str, body: &'a [u8]) -> Result<Vec<&'a str>, String> {
    let envelope = Envelope::parse(body)?;
    // Version v1beta1 never required the type and the uid.
    let strict = protocol == "v1";
    if strict {
        envelope.check_type("apiextensions.k8s.io/v1", "ConversionReview")?;
    }

    let text = envelope.response.ok_or("no response provided")?;
    let response: Response = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let [objects] = json::members(text.as_bytes(), ["convertedObjects"]).map_err(|error| error.to_string())?;
    let objects = json::elements(objects).map_err(|error| error.to_string())?;

    let got = response.uid.unwrap_or_default();
    if strict && got != uid {
        return Err(format!("expected response.uid={uid:?}, got {got:?}"));
    }
    let outcome = response.result.unwrap_or_default();
    match (outcome.status.unwrap_or_default().as_str(), outcome.message.unwrap_or_default()) {
        ("Success", _) => Ok(objects),
        (status, message) if message.is_empty() => Err(format!("response.result.status was '{status}', not 'Success'")),
        (_, message) => Err(message),
    }
}

fn decode(text: &[u8], to: &Kind) -> Result<Object, String> {
    apimachinery::size::check_json(text).map_err(|error| error.to_string())?;
    let found = json::peek_type_meta(text).map_err(|error| error.to_string())?;
    let expected = to.api_version();
    if *found.api_version != *expected {
        return Err(format!("invalid groupVersion (expected {expected}, received {})", found.api_version));
    }
    if *found.kind != *to.kind {
        return Err(format!("invalid kind (expected {}, received {})", to.kind, found.kind));
    }
    Ok(json::decode(to.ty, text, json::Options::LENIENT).map_err(|error| error.to_string())?.object)
}

fn check_identity(original: &Object, converted: &Object) -> Result<(), String> {
    for (label, before, after) in [
        ("name", original.name(), converted.name()),
        ("namespace", original.namespace(), converted.namespace()),
        ("UID", original.uid(), converted.uid()),
    ] {
        if before != after {
            return Err(format!("must have the same {label}: {before} != {after}"));
        }
    }
    Ok(())
}

/// A webhook may change labels and annotations, and nothing else in the metadata.
fn restore_metadata(original: &Object, converted: &mut Object) -> Result<(), String> {
    let mut errors = Errors::default();
    let path = Path::METADATA;
    if converted.labels() != original.labels() {
        meta::check_labels(converted.labels(), &path.field("labels"), &mut errors);
    }
    if converted.annotations() != original.annotations() {
        meta::check_annotations(converted.annotations(), &path.field("annotations"), &mut errors);
    }
    if !errors.is_empty() {
        return Err(errors.to_string());
    }
    let Some(mut metadata) = original.metadata().cloned() else { return Ok(()) };
    let changed = ObjectMeta::of(converted.metadata());
    let mut restored = ObjectMeta::edit(&mut metadata);
    restored.labels().copy_from(*changed.labels().present().unwrap_or_default());
    restored.annotations().copy_from(*changed.annotations().present().unwrap_or_default());
    *converted.metadata_mut() = metadata;
    Ok(())
}

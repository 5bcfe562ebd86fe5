//! Reads request bodies with a size limit, and decodes them by content type.

use api::{
    kind::{Kind, lookup_kind},
    status::Status,
};
use apimachinery::{
    Object,
    codec::{
        json::{self, Problem},
        protobuf,
    },
    schema::{Type, object_type, split_api_version},
};
use axum::body::Body;
use bytes::Bytes;
use http::HeaderMap;
use http_body_util::{BodyExt, Limited};

use crate::{
    config::MAX_BODY,
    error::{Error, Result},
    request::{
        negotiation::{self, MediaType},
        options::FieldValidation,
    },
};

/// The types a body may have.
pub(crate) const ACCEPTED: [&str; 3] = ["application/json", "application/yaml", "application/vnd.kubernetes.protobuf"];

/// How much of what is too large is taken in and forgotten.
const FORGOTTEN: usize = 64 * 1024 * 1024;

/// Reads a body up to the limit.
pub(crate) async fn read(body: Body) -> Result<Bytes> {
    read_counted(body, |_| Ok(())).await
}

/// The same, for as long as `count` accepts the number of bytes that have arrived.
pub(crate) async fn read_counted(mut body: Body, mut count: impl FnMut(usize) -> Result<()>) -> Result<Bytes> {
    // Most bodies are one piece. Several are copied together, since each may keep a whole read buffer alive.
    let (mut only, mut joined) = (Bytes::new(), Vec::new());
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| Status::bad_request(format!("cannot read the body: {error}")))?;
        let Some(piece) = frame.into_data().ok().filter(|piece| !piece.is_empty()) else { continue };
        let length = only.len() + joined.len() + piece.len();
        let counted = if length > MAX_BODY { Err(Status::too_large(MAX_BODY).into()) } else { count(length) };
        if let Err(error) = counted {
            drop((only, joined, piece));
            forget(body).await;
            return Err(error);
        }
        if length == piece.len() {
            only = piece;
        } else {
            joined.extend_from_slice(&std::mem::take(&mut only));
            joined.extend_from_slice(&piece);
        }
    }
    Ok(if joined.is_empty() { only } else { joined.into() })
}

/// Refuses JSON with too many values, before any memory is spent on them.
pub(crate) fn check_size(json: &[u8]) -> Result<()> {
    apimachinery::size::check_json(json).map_err(|error| api::limits::too_large(&error).into())
}

/// Takes in the rest of a body. Most clients look for an answer only when they have sent everything: one whose connection ends
/// before would never read why.
pub(crate) async fn forget(body: Body) {
    let mut rest = Limited::new(body, FORGOTTEN);
    while let Some(Ok(_)) = rest.frame().await {}
}

/// What a body must be.
pub(crate) struct Expected<'a> {
    /// Its group.
    pub group: &'a str,
    /// Its version.
    pub version: &'a str,
    /// Its kind.
    pub kind: &'a str,
    /// Its shape.
    pub ty: Type,
    /// An older version of the same shape, which old clients still send; or empty.
    pub older: &'a str,
    /// Fields that are no more, and may be there.
    pub retired: &'a [&'a str],
    /// Whether it is a custom resource.
    pub is_custom: bool,
}

impl<'a> Expected<'a> {
    /// An object of this kind.
    pub(crate) fn of(kind: &'a Kind) -> Self {
        Self {
            group: kind.group,
            version: kind.version,
            kind: kind.kind,
            ty: kind.ty,
            older: "",
            retired: kind.retired,
            is_custom: kind.custom.is_some(),
        }
    }

    /// As in `apps/v1`.
    pub(crate) fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.to_owned() } else { format!("{}/{}", self.group, self.version) }
    }
}

/// Decodes an object, and says what was wrong but tolerated.
pub(crate) fn decode(
    bytes: &[u8],
    headers: &HeaderMap,
    expected: &Expected<'_>,
    validation: FieldValidation,
) -> Result<(Object, Vec<String>)> {
    let media = negotiation::body_media(headers).ok_or_else(|| Status::unsupported_media_type(&ACCEPTED))?;
    match media {
        MediaType::Protobuf => decode_protobuf(bytes, expected).map(|object| (object, Vec::new())),
        MediaType::Json => decode_json(bytes, expected, validation),
        MediaType::Yaml => decode_text(&yaml(bytes)?, Some(bytes), expected, validation),
    }
}

/// The JSON of a YAML body.
pub(crate) fn yaml(bytes: &[u8]) -> Result<Vec<u8>> {
    let text = std::str::from_utf8(bytes).map_err(|_| Status::bad_request("the body is not valid UTF-8"))?;
    let json = apimachinery::codec::yaml::to_json(text).map_err(|error| Status::bad_request(error.to_string()))?;
    check_size(&json).map(|()| json)
}

/// Decodes JSON; an absent kind or apiVersion is the expected one.
pub(crate) fn decode_json(
    bytes: &[u8],
    expected: &Expected<'_>,
    validation: FieldValidation,
) -> Result<(Object, Vec<String>)> {
    decode_text(bytes, None, expected, validation)
}

/// The duplicate keys of a YAML body with their lines, if the decoder has met any.
pub(crate) fn duplicate_keys(yaml: &[u8], problems: &[Problem]) -> Vec<String> {
    if !problems.iter().any(|problem| matches!(problem, Problem::Duplicate(_))) {
        return Vec::new();
    }
    apimachinery::codec::yaml::duplicate_keys(&String::from_utf8_lossy(yaml))
}

/// Several messages about a YAML body as one error.
pub(crate) fn yaml_errors(messages: &[String]) -> String {
    format!("yaml: unmarshal errors:\n  {}", messages.join("\n  "))
}

/// Decodes JSON that was sent as such, or as `yaml`.
fn decode_text(
    bytes: &[u8],
    yaml: Option<&[u8]>,
    expected: &Expected<'_>,
    validation: FieldValidation,
) -> Result<(Object, Vec<String>)> {
    let options = json::Options { check: validation != FieldValidation::Ignore, keep_zeros: false };
    // Kubernetes reads YAML and custom resources into plain maps first, where the last of two equal keys counts.
    let decode = if yaml.is_some() || expected.is_custom { json::decode } else { json::decode_merging };
    let decoded = check_size(bytes)
        .and_then(|()| decode(expected.ty, bytes, options).map_err(|error| unreadable(expected, &error.to_string())));
    // A wrong kind is reported before any other error. Only an unusual body is read twice for that.
    match &decoded {
        Ok(json::Decoded { object, .. }) if !object.kind.is_empty() && !object.api_version.is_empty() => {
            check_kind(&object.api_version, &object.kind, expected)?
        }
        _ => check_kind_of_text(bytes, expected)?,
    }
    let mut decoded = decoded?;
    decoded.forgive(expected.retired);
    let mut problems = yaml.map_or_default(|yaml| duplicate_keys(yaml, &decoded.problems));
    if !problems.is_empty() {
        decoded.problems.retain(|problem| matches!(problem, Problem::Unknown(_)));
        if validation == FieldValidation::Strict {
            problems = vec![yaml_errors(&problems)];
        }
    }
    problems.extend(decoded.problems.iter().map(Problem::to_string));
    if validation == FieldValidation::Strict && !problems.is_empty() {
        return Err(unreadable(expected, &format!("strict decoding error: {}", problems.join(", "))));
    }
    Ok((named(decoded.object, expected), problems))
}

fn check_kind_of_text(bytes: &[u8], expected: &Expected<'_>) -> Result<()> {
    let meta = json::peek_type_meta(bytes).map_err(|error| {
        let text: String = String::from_utf8_lossy(bytes).chars().take(512).collect();
        Status::bad_request(format!(
            "the object provided is unrecognized (must be of type {}): couldn't get version/kind; json parse error: {error} ({text})",
            expected.kind
        ))
    })?;
    check_kind(&meta.api_version, &meta.kind, expected)
}

fn decode_protobuf(bytes: &[u8], expected: &Expected<'_>) -> Result<Object> {
    let meta = protobuf::peek_type_meta(bytes).map_err(|error| {
        let kind = expected.kind;
        Status::bad_request(format!("the object provided is unrecognized (must be of type {kind}): {error}"))
    })?;
    check_kind(&meta.api_version, &meta.kind, expected)?;
    protobuf::check_size(expected.ty, bytes).map_err(|error| api::limits::too_large(&error))?;
    let object = protobuf::decode_as(expected.ty, bytes).map_err(|error| unreadable(expected, &error.to_string()))?;
    Ok(named(object, expected))
}

fn named(mut object: Object, expected: &Expected<'_>) -> Object {
    object.api_version = expected.api_version().into();
    object.kind = expected.kind.into();
    object
}

fn unreadable(expected: &Expected<'_>, why: &str) -> Error {
    let (kind, version) = (expected.kind, expected.version);
    Status::bad_request(format!("{kind} in version \"{version}\" cannot be handled as a {kind}: {why}")).into()
}

/// Whether an object that says it is of this kind may stand where another is expected.
pub(crate) fn check_kind(api_version: &str, kind: &str, expected: &Expected<'_>) -> Result<()> {
    let (group, version) = split_api_version(api_version);
    let fits = (kind.is_empty() || kind == expected.kind)
        && (api_version.is_empty()
            || (group == expected.group && [expected.version, expected.older].contains(&version)));
    if fits {
        return Ok(());
    }
    let known = object_type(group, version, kind).is_some() || lookup_kind(group, version, kind).is_some();
    let message = if !known {
        format!("no kind \"{kind}\" is registered for version \"{api_version}\"")
    } else if kind == expected.kind {
        format!(
            "the API version in the data ({api_version}) does not match the expected API version ({})",
            expected.api_version()
        )
    } else {
        let inner = if expected.group.is_empty() { "core" } else { expected.group };
        format!(
            "{kind} in version \"{version}\" cannot be handled as a {expected}: converting ({version}.{kind}) to ({inner}.{expected}): unknown conversion",
            expected = expected.kind
        )
    };
    Err(Status::bad_request(message).into())
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    };

    use super::*;

    fn config_map(text: &str, validation: FieldValidation) -> Result<(Object, Vec<String>)> {
        let expected = Expected::of(lookup_kind("", "v1", "ConfigMap").unwrap());
        decode(text.as_bytes(), &HeaderMap::new(), &expected, validation)
    }

    #[tokio::test]
    async fn what_is_too_large_is_taken_in_to_a_bound() {
        let piece = Bytes::from(vec![b'x'; 1 << 20]);
        for (sent, taken) in [(3, 3), (40, 40), (1000, 69)] {
            let left = Arc::new(AtomicUsize::new(sent));
            let next = {
                let (left, piece) = (left.clone(), piece.clone());
                move || (left.fetch_sub(1, Ordering::Relaxed) > 0).then(|| Ok::<_, std::io::Error>(piece.clone()))
            };
            let body = Body::from_stream(futures_util::stream::iter(std::iter::from_fn(next).take(sent)));
            let read = read(body).await.map(|bytes| bytes.len()).map_err(|error| error.0.http_code());
            assert_eq!(read, if sent == 3 { Ok(MAX_BODY) } else { Err(413) }, "{sent}");
            assert_eq!(sent - left.load(Ordering::Relaxed), taken, "{sent}");
        }
    }

    #[test]
    fn repeated_fields_are_merged_only_in_the_json_of_a_built_in_kind() {
        let text = br#"{"metadata":{"name":"a"},"metadata":{"namespace":"b"}}"#;
        let kind = lookup_kind("", "v1", "ConfigMap").unwrap();
        for (media, is_custom, name) in [(ACCEPTED[0], false, "a"), (ACCEPTED[0], true, ""), (ACCEPTED[1], false, "")] {
            let headers = HeaderMap::from_iter([(http::header::CONTENT_TYPE, http::HeaderValue::from_static(media))]);
            let expected = Expected { is_custom, ..Expected::of(kind) };
            let (object, _) = decode(text, &headers, &expected, FieldValidation::Ignore).unwrap();
            assert_eq!((object.name(), object.namespace()), (name, "b"), "{media} {is_custom}");
        }
    }

    #[test]
    fn refusals_read_as_upstream_writes_them() {
        let unknown = r#"{"metadata":{"name":"a","foo":1},"data":{"a":"1","a":"2"},"bar":1}"#;
        let cases = [
            (
                "{",
                "the object provided is unrecognized (must be of type ConfigMap): couldn't get version/kind; json parse error: unexpected end of JSON input ({)",
            ),
            (
                r#"{"kind":"Secret","apiVersion":"v1"}"#,
                "Secret in version \"v1\" cannot be handled as a ConfigMap: converting (v1.Secret) to (core.ConfigMap): unknown conversion",
            ),
            (
                r#"{"metadata":{"name":1}}"#,
                "ConfigMap in version \"v1\" cannot be handled as a ConfigMap: json: cannot unmarshal number into Go struct field ObjectMeta.metadata.name of type string",
            ),
            (
                unknown,
                "ConfigMap in version \"v1\" cannot be handled as a ConfigMap: strict decoding error: unknown field \"metadata.foo\", duplicate field \"data.a\", unknown field \"bar\"",
            ),
        ];
        for (text, message) in cases {
            assert_eq!(config_map(text, FieldValidation::Strict).unwrap_err().to_string(), message);
        }
        let (object, problems) = config_map(unknown, FieldValidation::Warn).unwrap();
        assert_eq!((object.name(), problems.len()), ("a", 3));
        assert!(config_map(unknown, FieldValidation::Ignore).unwrap().1.is_empty());
    }
}

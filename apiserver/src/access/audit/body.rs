//! Request and response bodies as an audit event holds them: JSON on one line, whatever their encoding was.

use std::io::Read as _;

use apimachinery::{
    codec::{
        json::{self, Scanner},
        protobuf,
    },
    schema::{object_type, split_api_version},
    view::{Unstructured, UnstructuredList, View as _, meta::v1::Table},
};
use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, header};
use serde::Deserialize;
use serde_json::Value;

use crate::request::{body, negotiation};

/// A larger response is left out of the event.
const MAX_BYTES: usize = 4 << 20;

/// A body as it was sent.
pub(super) struct Captured {
    bytes: Bytes,
    is_yaml: bool,
    is_gzip: bool,
}

/// What an event's `objectRef` takes from the request's object.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Metadata {
    pub(super) name: Option<String>,
    pub(super) uid: Option<String>,
    pub(super) resource_version: Option<String>,
}

impl Metadata {
    pub(super) fn of(object: &str) -> Self {
        #[derive(Deserialize)]
        struct Object {
            metadata: Metadata,
        }
        serde_json::from_str::<Object>(object).map_or_default(|object| object.metadata)
    }
}

impl Captured {
    pub(super) fn request(bytes: &Bytes, headers: &HeaderMap) -> Self {
        Self { bytes: bytes.clone(), is_yaml: negotiation::body_type(headers).ends_with("yaml"), is_gzip: false }
    }

    /// Reads the body of a response and puts it back. `None` if it is too large.
    pub(super) async fn response(response: &mut Response) -> Option<Self> {
        let mut rest = std::mem::take(response.body_mut()).into_data_stream();
        let (mut pieces, mut size) = (Vec::new(), 0);
        while let Some(piece) = rest.next().await {
            size += piece.as_ref().map_or(MAX_BYTES + 1, Bytes::len);
            pieces.push(piece);
            if size > MAX_BYTES {
                *response.body_mut() = Body::from_stream(stream::iter(pieces).chain(rest));
                return None;
            }
        }
        let bytes = Bytes::from(pieces.into_iter().flatten().collect::<Vec<Bytes>>().concat());
        *response.body_mut() = Body::from(bytes.clone());
        let is_gzip = response.headers().contains_key(header::CONTENT_ENCODING);
        Some(Self { is_gzip, ..Self::request(&bytes, response.headers()) })
    }

    /// Whether converting it is too much work for a request thread.
    pub(super) fn is_large(&self) -> bool {
        self.is_gzip || self.bytes.len() > 64 << 10
    }

    /// `None` if it cannot be read, or is too large.
    pub(super) fn json(&self, omits_managed_fields: bool) -> Option<String> {
        let mut bytes = self.bytes.clone();
        if self.is_gzip {
            let mut plain = Vec::new();
            flate2::read::GzDecoder::new(&*self.bytes).take(MAX_BYTES as u64 + 1).read_to_end(&mut plain).ok()?;
            bytes = Some(plain).filter(|plain| plain.len() <= MAX_BYTES)?.into();
        }
        if bytes.starts_with(protobuf::MAGIC) {
            bytes = from_protobuf(&bytes)?.into();
        } else if self.is_yaml {
            bytes = body::yaml(&bytes).ok()?.into();
        }

        let text = String::from_utf8_lossy(&bytes);
        let mut scan = Scanner::new(&text);
        scan.pass().and_then(|()| scan.end()).ok()?;

        let reduced = if omits_managed_fields { without_managed_fields(&text) } else { None };
        reduced.or_else(|| on_one_line(&text))
    }

    /// The body as one JSON string.
    pub(super) fn text(&self) -> String {
        Value::from(String::from_utf8_lossy(&self.bytes)).to_string()
    }
}

fn from_protobuf(bytes: &[u8]) -> Option<Vec<u8>> {
    let meta = protobuf::peek_type_meta(bytes).ok()?;
    let (group, version) = split_api_version(&meta.api_version);
    protobuf::check_size(object_type(group, version, &meta.kind)?, bytes).ok()?;
    Some(json::encode(&protobuf::decode(bytes).ok()?))
}

/// Writes well-formed JSON without white space. Half a surrogate pair becomes U+FFFD, because it would stop jq at this event.
fn on_one_line(text: &str) -> Option<String> {
    let mut scan = Scanner::new(text);
    let mut line = Vec::with_capacity(text.len());
    while let Ok(byte) = scan.peek() {
        if byte == b'"' {
            json::write_string(&mut line, &scan.string().ok()?);
        } else {
            line.push(byte);
            scan.advance();
        }
    }
    String::from_utf8(line).ok()
}

/// Of an object, a list or a Table. `None` if there is nothing to remove.
fn without_managed_fields(text: &str) -> Option<String> {
    if !text.contains("\"managedFields\"") {
        return None;
    }
    body::check_size(text.as_bytes()).ok()?;
    let mut value = json::to_exact_value(text.as_bytes(), json::VALUE_DEPTH).ok().filter(Value::is_object)?;
    Unstructured::edit(&mut value).metadata().managed_fields().unset();
    for mut item in UnstructuredList::edit(&mut value).items().iter_mut() {
        item.metadata().managed_fields().unset();
    }
    for mut row in Table::edit(&mut value).rows().iter_mut() {
        Unstructured::edit(row.object()).metadata().managed_fields().unset();
    }
    Some(value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_becomes_one_line_or_nothing() {
        let deep = format!("{}\"managedFields\"{}", "[".repeat(200), "]".repeat(200));
        for (text, is_yaml, expected) in [
            ("{\n \"a b\": \"\\\" \\\\\",\r\n \"c\": [1, 2] }\n", false, Some(r#"{"a b":"\" \\","c":[1,2]}"#)),
            ("a: |\n  x\n", true, Some(r#"{"a":"x\n"}"#)),
            (r#"{"items": [{"metadata": {"managedFields": []}}]}"#, false, Some(r#"{"items":[{"metadata":{}}]}"#)),
            (deep.as_str(), false, Some(deep.as_str())),
            ("{}\n{\"kind\":\"Event\"}", false, None),
            (r#"["\ud800", "\ud83d\ude00"]"#, false, Some("[\"\u{fffd}\",\"😀\"]")),
            ("1 2", false, None),
            ("k8s\0garbage", false, None),
        ] {
            let json = Captured { bytes: text.to_owned().into(), is_yaml, is_gzip: false }.json(true);
            assert_eq!(json.as_deref(), expected, "{text}");
        }
    }
}

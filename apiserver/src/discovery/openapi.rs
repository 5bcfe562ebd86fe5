//! The OpenAPI documents, which `kubectl explain` shows and `kubectl apply` uses for validation and merging.
//!
//! Schemas come from the schema tables and CRDs, operations from the kinds, and descriptions from `apiserver/descriptions`.
//! Version 3 has one document per group version, behind an index of hashes. Version 2 is one document, in JSON or
//! protobuf. Each is generated on first use.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::response::{IntoResponse as _, Response};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use jiff::SignedDuration;
use serde_json::{Value, json};

use crate::discovery::catalog::Catalog;
use crate::discovery::{Document, listing, version_path};
use crate::request::{info::RequestInfo, negotiation::header_lines};

mod custom;
mod definitions;
mod descriptions;
mod generated;
mod gnostic;
mod operations;
pub(crate) mod remote;
mod source;

pub(crate) use generated::Generated;
use source::{Format, Source};

/// The largest document that stays in memory. Version 2 has about half this size without CRDs.
const KEPT_MAX: usize = 8 << 20;
/// How long a document whose hash is in its URL stays good.
const IMMUTABLE_FOR: SignedDuration = SignedDuration::from_hours(365 * 24);
const V2_PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";
/// What clients write in Accept for it; `@` and `.` have both been used before the version.
const V2_PROTOBUF_ACCEPTED: &str = "application/com.github.proto-openapi.spec.v2";

/// The two dialects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dialect {
    V2,
    V3,
}

impl Dialect {
    /// Refers to a definition.
    fn reference(self, name: &str) -> Value {
        match self {
            Self::V2 => json!({ "$ref": format!("#/definitions/{name}") }),
            Self::V3 => json!({ "$ref": format!("#/components/schemas/{name}") }),
        }
    }
}

/// Which objects have the shapes of the tables, by the name of the definition.
pub(crate) type KindsOfShapes = BTreeMap<String, Value>;

/// The document of a group version.
fn version<'c>(catalog: &'c Catalog, group: &str, version: &str) -> Option<&'c Generated> {
    if let Some(remote) = catalog.remote().iter().find(|remote| remote.group == group && remote.version == version) {
        return remote.openapi_v3.as_deref();
    }
    let (_, document) = catalog.v3.iter().find(|(key, _)| **key == (group, version))?;

    // Nothing bounds the number of custom groups, and each document repeats the shared definitions.
    let is_built_in = catalog.built_in().iter().any(|kind| (kind.group, kind.version) == (group, version));
    let kept_max = if is_built_in { KEPT_MAX } else { 0 };
    Some(document.get_or_init(|| Generated::new(v3_source(catalog, group, version), kept_max)))
}

fn v3_index(catalog: &Catalog) -> Document {
    let mut index = serde_json::Map::new();
    for (group, versions) in listing::groups(catalog) {
        for (own, _) in versions {
            let Some(Generated { hash, .. }) = version(catalog, group, own) else { continue };
            let path = version_path(group, own)[1..].to_owned();
            let url = format!("/openapi/v3/{path}?hash={hash}");
            index.insert(path, json!({ "serverRelativeURL": url }));
        }
    }
    Document::new(json!({ "paths": index }).to_string())
}

fn of_shapes(catalog: &Catalog) -> Arc<KindsOfShapes> {
    catalog.of_shapes.get_or_init(|| definitions::kinds_of_shapes(catalog.built_in()).into()).clone()
}

fn v3_source(catalog: &Catalog, group: &str, version: &str) -> Source {
    Source {
        format: Format::V3Json,
        kinds: catalog.in_version(group, version),
        custom: catalog.custom_in(group, version).cloned().collect(),
        remote: Vec::new(),
        of_shapes: of_shapes(catalog),
    }
}

fn v2_source(catalog: &Catalog, format: Format) -> Source {
    let custom_kinds = catalog.custom().iter().map(|custom| custom.kind);
    Source {
        format,
        kinds: catalog.built_in().iter().copied().chain(custom_kinds).collect(),
        custom: catalog.custom().to_vec(),
        remote: catalog.remote().iter().map(|remote| remote.openapi_v2.clone()).collect(),
        of_shapes: of_shapes(catalog),
    }
}

/// Answers `/openapi/v2`, `/openapi/v3` and what is below it; nothing for any other path.
pub(crate) fn path(catalog: &Catalog, info: &RequestInfo, headers: &HeaderMap) -> Option<Response> {
    match info.path().trim_end_matches('/') {
        "/openapi/v2" => Some(v2(catalog, headers)),
        "/openapi/v3" => {
            let index = catalog.v3_index.get_or_init(|| v3_index(catalog));
            Some(index.answer("text/plain; charset=utf-8", headers))
        }
        path => {
            let path = path.strip_prefix("/openapi/v3/")?;
            let (group, own) = match path.split_once('/')? {
                ("api", version) => ("", version),
                ("apis", rest) => rest.split_once('/')?,
                _ => return None,
            };
            Some(v3(path, version(catalog, group, own)?, info.query().get("hash"), headers))
        }
    }
}

fn v2(catalog: &Catalog, headers: &HeaderMap) -> Response {
    let generate = |format| Generated::new(v2_source(catalog, format), KEPT_MAX);
    if header_lines(headers, header::ACCEPT).any(|value| value.contains(V2_PROTOBUF_ACCEPTED)) {
        catalog.v2_protobuf.get_or_init(|| generate(Format::V2Protobuf)).answer(V2_PROTOBUF, headers)
    } else {
        catalog.v2_json.get_or_init(|| generate(Format::V2Json)).answer("application/json", headers)
    }
}

/// A URL with the right hash never changes its content; one with a wrong hash leads to the right one.
fn v3(path: &str, document: &Generated, given: Option<&str>, headers: &HeaderMap) -> Response {
    let hash = &document.hash;
    match given {
        Some(given) if given == hash => {
            let mut response = document.answer("application/json", headers);
            let expires =
                (apimachinery::clock::now() + IMMUTABLE_FOR).strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
            set(&mut response, header::CACHE_CONTROL, "public, immutable");
            set(&mut response, header::EXPIRES, &expires);
            response
        }
        Some(_) => {
            let mut response = StatusCode::MOVED_PERMANENTLY.into_response();
            set(&mut response, header::LOCATION, &format!("/openapi/v3/{path}?hash={hash}"));
            response
        }
        None => document.answer("application/json", headers),
    }
}

fn set(response: &mut Response, name: HeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        response.headers_mut().insert(name, value);
    }
}

#[cfg(test)]
mod tests;

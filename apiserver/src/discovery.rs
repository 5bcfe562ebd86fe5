//! API discovery, both per path and aggregated.
//!
//! The documents are generated once per [`Catalog`]. The aggregated form has an ETag. The plain form is never protobuf,
//! since clients accept JSON as a fallback.

mod aggregated;
pub(crate) mod catalog;
pub(crate) mod custom_resources;
mod listing;
pub(crate) mod openapi;
pub(crate) mod priority;
pub(crate) mod remote;
pub(crate) mod resource_metrics;
pub(crate) mod version;

use std::{collections::BTreeMap, net::SocketAddr};

use api::kind::Kind;
use apimachinery::{
    collect::CollectMap as _,
    view::{Unstructured, View as _, meta::v1::APIResource},
};
use axum::response::{IntoResponse as _, Response};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use serde_json::{Value, json};
use sha2::{Digest, Sha256, Sha512};

use crate::discovery::catalog::Catalog;
use crate::discovery::listing::Origin;
use crate::request::{info::RequestInfo, negotiation::header_lines};
use crate::response::headers::with_type;

/// Versions of the aggregated form; kubectl up to 1.29 asks for the second.
const AGGREGATED_VERSIONS: [(&str, &str); 2] = [
    ("v2", "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"),
    ("v2beta1", "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList"),
];
/// Besides those of [`crate::handlers::health`].
/// The health, metrics and token key paths.
const HEALTH_PATHS: [&str; 17] = [
    "/.well-known/openid-configuration",
    "/healthz",
    "/healthz/etcd",
    "/healthz/ping",
    "/livez",
    "/livez/ping",
    "/metrics",
    "/metrics/slis",
    "/openid/v1/jwks",
    "/readyz",
    "/readyz/etcd",
    "/readyz/etcd-readiness",
    "/readyz/ping",
    "/readyz/poststarthook/crd-informer-synced",
    "/readyz/poststarthook/rbac/bootstrap-roles",
    "/readyz/poststarthook/start-system-namespaces-controller",
    "/readyz/shutdown",
];
const OTHER_PATHS: [&str; 6] = ["/api", "/apis", "/openapi/v2", "/openapi/v3", "/openapi/v3/", "/version"];

/// A document that never changes.
#[derive(Clone, PartialEq)]
pub(crate) struct Document {
    pub(crate) body: Bytes,
    /// In quotes, as the header has it.
    pub(crate) tag: HeaderValue,
}

impl Document {
    /// Keeps a body with the hash of its content.
    pub(crate) fn new(body: impl Into<Bytes>) -> Self {
        let body = body.into();
        let hash = hexadecimal(&Sha512::digest(&body));
        Self::with_hash(body, &hash)
    }

    fn with_hash(body: Bytes, hash: &str) -> Self {
        let tag = HeaderValue::from_str(&format!("\"{hash}\"")).unwrap_or(HeaderValue::from_static("\"\""));
        Self { body, tag }
    }

    /// The whole document, or 304 if the client has it.
    pub(crate) fn answer(&self, content_type: &'static str, headers: &HeaderMap) -> Response {
        let known = headers.get_all(header::IF_NONE_MATCH).iter().any(|given| given == self.tag);
        let mut response = if known {
            StatusCode::NOT_MODIFIED.into_response()
        } else {
            with_type(StatusCode::OK, content_type, self.body.clone())
        };
        response.headers_mut().insert(header::ETAG, self.tag.clone());
        response.headers_mut().insert(header::VARY, HeaderValue::from_static("Accept"));
        response
    }
}

/// A digest in upper-case hexadecimal, as clients see it in tags and in URLs.
fn hexadecimal(digest: &[u8]) -> String {
    use std::fmt::Write;
    digest.iter().fold(String::with_capacity(128), |mut text, byte| {
        // Writing to a String cannot fail.
        write!(text, "{byte:02X}").unwrap_or_default();
        text
    })
}

/// All documents of a catalog.
pub(crate) struct Documents {
    /// By path, without a slash at the end.
    plain: BTreeMap<String, Document>,
    /// By path and version.
    aggregated: BTreeMap<(&'static str, &'static str), Document>,
}

impl Documents {
    fn new(catalog: &Catalog) -> Self {
        let mut plain: BTreeMap<String, Value> = BTreeMap::new();
        let (mut groups, mut proxied) = (Vec::new(), Vec::new());
        for (group, versions) in listing::groups(catalog) {
            if !group.is_empty() {
                let mut value = group_value(group, &versions);
                groups.push(value.clone());
                Unstructured::edit(&mut value).kind().set("APIGroup");
                Unstructured::edit(&mut value).api_version().set("v1");
                plain.insert(format!("/apis/{group}"), value);
            }
            for (version, origin) in versions {
                let resources: Vec<Value> = match origin {
                    Origin::Catalog => catalog.in_version(group, version).into_iter().flat_map(entries).collect(),
                    Origin::ResourceMetrics => resource_metrics::entries(),
                    Origin::Remote(_) => {
                        proxied.push(version_path(group, version));
                        continue;
                    }
                };
                plain.insert(version_path(group, version), resource_list(group, version, &resources));
            }
        }
        plain.insert("/apis".to_owned(), json!({ "kind": "APIGroupList", "apiVersion": "v1", "groups": groups }));
        let listed = plain.keys().chain(&proxied).map(String::as_str);
        let mut paths: Vec<&str> = listed.chain(OTHER_PATHS).chain(HEALTH_PATHS).collect();
        paths.sort_unstable();
        paths.dedup();
        let root = json!({ "paths": paths });
        plain.insert(String::new(), root);
        let plain = plain.into_iter().map(|(path, value)| (path, Document::new(value.to_string()))).collect_map();
        let mut aggregated = BTreeMap::new();
        for (version, _) in AGGREGATED_VERSIONS {
            for path in ["/api", "/apis"] {
                aggregated.insert((path, version), Document::new(aggregate(catalog, path, version).to_string()));
            }
        }
        Self { plain, aggregated }
    }
}

/// Answers the root and everything below `/api` and `/apis` that is no resource; nothing for any other path.
pub(crate) fn path(
    catalog: &Catalog,
    advertised: SocketAddr,
    info: &RequestInfo,
    headers: &HeaderMap,
) -> Option<Response> {
    let path = info.path().trim_end_matches('/');
    let documents = catalog.discovery.get_or_init(|| Documents::new(catalog));
    for accepted in accepted(headers) {
        for (version, content_type) in AGGREGATED_VERSIONS {
            if accepted == content_type
                && let Some(document) = documents.aggregated.get(&(path, version))
            {
                return Some(document.answer(content_type, headers));
            }
        }
    }
    if path == "/api" {
        let address = json!({ "clientCIDR": "0.0.0.0/0", "serverAddress": advertised });
        let versions = json!({ "kind": "APIVersions", "versions": ["v1"], "serverAddressByClientCIDRs": [address] });
        return Some(Document::new(versions.to_string()).answer("application/json", headers));
    }
    let document = documents.plain.get(path)?;
    if accepted(headers).next().is_some_and(|first| first == "application/yaml") {
        let yaml = Document::new(apimachinery::codec::yaml::from_json(document.body.to_vec()));
        return Some(yaml.answer("application/yaml", headers));
    }
    Some(document.answer("application/json", headers))
}

/// What the client accepts, in its own order, without spaces and weights.
fn accepted(headers: &HeaderMap) -> impl Iterator<Item = String> {
    let values = header_lines(headers, header::ACCEPT);
    let types = values.flat_map(|value| value.split(','));
    types.map(|given| {
        let parts = given.split(';').map(str::trim).filter(|part| !part.starts_with("q="));
        parts.collect::<Vec<_>>().join(";")
    })
}

/// `/api/v1` or `/apis/<group>/<version>`.
pub(crate) fn version_path(group: &str, version: &str) -> String {
    if group.is_empty() { format!("/api/{version}") } else { format!("/apis/{group}/{version}") }
}

fn group_version(group: &str, version: &str) -> String {
    if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") }
}

fn group_value(group: &str, versions: &[(&str, Origin<'_>)]) -> Value {
    let version = |(version, _): &(&str, Origin<'_>)| json!({ "groupVersion": group_version(group, version), "version": version });
    let versions: Vec<Value> = versions.iter().map(version).collect();
    json!({ "name": group, "preferredVersion": versions.first(), "versions": versions })
}

/// The entries of a kind and its subresources in an APIResourceList.
fn entries(kind: &Kind) -> Vec<Value> {
    let mut resource = json!({
        "name": kind.plural,
        "singularName": kind.singular(),
        "namespaced": kind.is_namespaced(),
        "kind": kind.kind,
        "verbs": kind.verbs,
    });
    let mut editor = APIResource::edit(&mut resource);
    if !kind.short_names.is_empty() {
        editor.short_names().set_json(kind.short_names);
    }
    if !kind.categories.is_empty() {
        editor.categories().set_json(kind.categories);
    }
    if kind.stored {
        editor.storage_version_hash().set(storage_version_hash(kind.stored_as.unwrap_or(kind)));
    }

    let mut resources = vec![resource];
    for subresource in kind.subresources {
        let mut value = json!({
            "name": format!("{}/{}", kind.plural, subresource.name),
            "singularName": "",
            "namespaced": kind.is_namespaced(),
            "kind": subresource.kind_in(kind),
            "verbs": subresource.verbs,
        });
        if !subresource.version.is_empty() {
            APIResource::edit(&mut value).version().set(subresource.version);
            if !subresource.group.is_empty() {
                APIResource::edit(&mut value).group().set(subresource.group);
            }
        }
        resources.push(value);
    }
    resources
}

fn resource_list(group: &str, version: &str, resources: &[Value]) -> Value {
    let mut list =
        json!({ "kind": "APIResourceList", "groupVersion": group_version(group, version), "resources": resources });
    if !group.is_empty() {
        Unstructured::edit(&mut list).api_version().set("v1");
    }
    list
}

/// An opaque value that changes with the version in which objects are stored. Migration tools compare it.
fn storage_version_hash(stored: &Kind) -> String {
    let digest = Sha256::digest(format!("{}/{}/{}", stored.group, stored.version, stored.kind));
    BASE64_STANDARD.encode(&digest[..8])
}

fn aggregate(catalog: &Catalog, path: &str, api_version: &str) -> Value {
    let groups = listing::groups(catalog).into_iter().filter(|(group, _)| group.is_empty() == (path == "/api"));
    let items: Vec<Value> = groups
        .map(|(group, versions)| {
            let metadata = if group.is_empty() {
                json!({ "creationTimestamp": null })
            } else {
                json!({ "name": group, "creationTimestamp": null })
            };
            let versions: Vec<Value> = versions
                .into_iter()
                .map(|(version, origin)| aggregated::version(catalog, group, version, origin))
                .collect();
            json!({ "metadata": metadata, "versions": versions })
        })
        .collect();
    json!({
        "kind": "APIGroupDiscoveryList",
        "apiVersion": format!("apidiscovery.k8s.io/{api_version}"),
        "metadata": {},
        "items": items,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::catalog::BY_DEFAULT;
    use http::{Method, Request};

    fn get(path_and_query: &str, headers: &[(&str, &str)]) -> Option<Response> {
        let mut request = Request::get(path_and_query);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let (parts, ()) = request.body(()).unwrap().into_parts();
        path(&BY_DEFAULT, ([10, 0, 0, 1], 6443).into(), &RequestInfo::new(&Method::GET, &parts.uri), &parts.headers)
    }

    fn content_type(response: &Response) -> &str {
        response.headers().get(header::CONTENT_TYPE).map_or("", |value| value.to_str().unwrap())
    }

    #[test]
    fn every_path_of_the_root_document_is_answered_or_somebody_elses() {
        let root: Value = serde_json::from_slice(&Documents::new(&BY_DEFAULT).plain[""].body).unwrap();
        for listed in root["paths"].as_array().unwrap() {
            let listed = listed.as_str().unwrap();
            let own = listed.starts_with("/api");
            assert_eq!(get(listed, &[]).is_some(), own, "{listed}");
        }
        assert!(get("/apis/none.example.com", &[]).is_none());
        assert!(get("/apis/apps/v9", &[]).is_none());
    }

    #[tokio::test]
    async fn the_core_versions_name_the_address_of_the_server() {
        let body = axum::body::to_bytes(get("/api", &[]).unwrap().into_body(), usize::MAX).await.unwrap();
        let addresses = json!([{ "clientCIDR": "0.0.0.0/0", "serverAddress": "10.0.0.1:6443" }]);
        let expected = json!({ "kind": "APIVersions", "versions": ["v1"], "serverAddressByClientCIDRs": addresses });
        assert_eq!(serde_json::from_slice::<Value>(&body).unwrap(), expected);
    }

    #[test]
    fn the_aggregated_form_is_given_to_those_who_ask() {
        let old = "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList,application/json";
        let new = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList, application/json";
        for (accept, want) in [
            (new, AGGREGATED_VERSIONS[0].1),
            (old, AGGREGATED_VERSIONS[1].1),
            ("application/yaml", "application/yaml"),
            ("application/json, */*", "application/json"),
            ("application/vnd.kubernetes.protobuf", "application/json"),
        ] {
            let response = get("/apis", &[("accept", accept)]).unwrap();
            assert_eq!(content_type(&response), want);
            let tag = response.headers()[header::ETAG].to_str().unwrap().to_owned();
            let again = get("/apis", &[("accept", accept), ("if-none-match", &tag)]).unwrap();
            assert_eq!(again.status(), StatusCode::NOT_MODIFIED);
        }
        // A version is never aggregated.
        assert_eq!(content_type(&get("/apis/apps/v1", &[("accept", new)]).unwrap()), "application/json");
    }

    #[test]
    fn resources_are_listed_with_their_subresources() {
        let resources = Vec::from_iter(api::kind::in_version("apps", "v1").iter().copied().flat_map(entries));
        let list = resource_list("apps", "v1", &resources);
        let names: Vec<&str> =
            list["resources"].as_array().unwrap().iter().map(|resource| resource["name"].as_str().unwrap()).collect();
        assert_eq!(
            names,
            [
                "controllerrevisions",
                "daemonsets",
                "daemonsets/status",
                "deployments",
                "deployments/scale",
                "deployments/status",
                "replicasets",
                "replicasets/scale",
                "replicasets/status",
                "statefulsets",
                "statefulsets/scale",
                "statefulsets/status"
            ]
        );
        assert_eq!(list["resources"][4]["group"], "autoscaling");
        assert_eq!(list["resources"][3]["storageVersionHash"], "8aSe+NMegvE=", "as kube-apiserver has it");
        assert!(api::kind::KINDS.iter().all(|kind| !kind.verbs.is_empty()));
    }
}

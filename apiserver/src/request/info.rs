//! Reads a request's verb, target and parameters from its method, path and query (upstream's `RequestInfo`).
//!
//! That happens once, and the result cannot be changed. Authorization, audit, admission and the handlers all use it, so
//! they cannot interpret a request differently. It does not know which resources exist.

use api::status::Status;
use apimachinery::{names, selector::FieldSelector};
use http::{HeaderMap, HeaderName, Method, header, request::Parts};

use crate::{
    error::Result,
    request::{negotiation, query::Query},
};

/// The headers that this server splits into words. Their readers can rely on ASCII.
static STREAM_HEADERS: [HeaderName; 3] = [header::CONNECTION, header::UPGRADE, header::SEC_WEBSOCKET_PROTOCOL];
static MEDIA_HEADERS: [HeaderName; 3] = [header::ACCEPT, header::ACCEPT_ENCODING, header::CONTENT_TYPE];

/// A client chooses its path, and must not fill the log with it.
const LOGGED_PATH_BYTES_MAX: usize = 256;

/// What a request asks for. A part that it does not have is the empty text.
#[derive(Debug, Default)]
pub(crate) struct RequestInfo {
    is_resource: bool,
    verb: &'static str,
    path: String,
    group: String,
    version: String,
    /// The segment after `namespaces`.
    scope: String,
    /// True when the path is that of a Namespace, and not of something in it.
    is_namespace: bool,
    resource: String,
    subresource: String,
    name: String,
    rest: String,
    /// Where `rest` begins in `path`.
    rest_start: Option<usize>,
    has_empty_segment: bool,
    query: Query,
    /// True when the query's selectors narrow what is authorized.
    is_narrowed: bool,
    applies: bool,
}

impl RequestInfo {
    /// Reads a request's head, and refuses a path, parameter or header that cannot be read.
    pub(crate) fn read(parts: &Parts) -> Result<Self> {
        let Some(path) = apimachinery::percent::decode(parts.uri.path()) else {
            return Err(Status::bad_request("the path cannot be read: percent-encode it as UTF-8").into());
        };
        let mut info = Self { verb: method_verb(&parts.method), ..Self::default() };
        info.locate(&path, parts);
        info.path = path;

        check_ascii(&parts.headers, &STREAM_HEADERS)?;
        // The query and the media types of a proxied request are for its destination.
        if info.subresource == "proxy" {
            return Ok(info);
        }
        check_ascii(&parts.headers, &MEDIA_HEADERS)?;

        info.query = Query::parse(parts.uri.query().unwrap_or_default())?;
        info.applies = info.verb == "patch" && negotiation::body_type(&parts.headers) == negotiation::APPLY;
        if info.is_resource && info.name.is_empty() {
            info.select();
        }
        Ok(info)
    }

    /// What the audit log and the metrics record of a request that [`Self::read`] has refused.
    pub(crate) fn unreadable(parts: &Parts) -> Self {
        Self { verb: method_verb(&parts.method), path: parts.uri.path().to_owned(), ..Self::default() }
    }

    /// Sorts the segments of a resource's path. As in Kubernetes, it is decoded before it is split.
    fn locate(&mut self, path: &str, parts: &Parts) {
        let all: Vec<&str> = path.trim_matches('/').split('/').collect();
        let (group, version, segments) = match all.as_slice() {
            ["api", version, rest @ ..] if !rest.is_empty() => ("", *version, rest),
            ["apis", group, version, rest @ ..] if !rest.is_empty() => (*group, *version, rest),
            _ => return,
        };
        let (verb, segments) = match segments {
            ["watch", rest @ ..] if !rest.is_empty() => ("watch", rest),
            ["proxy", rest @ ..] if !rest.is_empty() => ("proxy", rest),
            _ => (resource_verb(&parts.method), segments),
        };
        let (scope, segments) = match segments {
            ["namespaces", name] | ["namespaces", name, "status" | "finalize", ..] => {
                self.is_namespace = group.is_empty();
                (*name, segments)
            }
            ["namespaces", name, within @ ..] => (*name, within),
            _ => ("", segments),
        };
        let (own, rest) = segments.split_at(segments.len().min(if verb == "proxy" { 2 } else { 3 }));
        let segment = |index: usize| own.get(index).copied().unwrap_or_default().to_owned();

        self.is_resource = true;
        self.verb = verb;
        self.group = group.to_owned();
        self.version = version.to_owned();
        self.scope = scope.to_owned();
        self.resource = segment(0);
        self.name = segment(1);
        self.subresource = segment(2);

        let target = &all[..all.len() - rest.len()];
        self.has_empty_segment = path.starts_with("//") || target.contains(&"");
        let length: usize = target.iter().map(|segment| 1 + segment.len()).sum();
        if length < path.len() {
            self.rest_start = Some(length);
            self.rest = format!("/{}", skip_decoded(parts.uri.path(), length + 1));
        }
    }

    /// Finds the verb of a request for a collection, and what its field selector narrows it to.
    fn select(&mut self) {
        self.verb = match self.verb {
            "get" if self.query.is_true("watch") => "watch",
            "get" => "list",
            "delete" => "deletecollection",
            _ => return,
        };
        self.is_narrowed = true;

        // A selector that cannot be parsed narrows nothing here, and the handler refuses it.
        let Some(Ok(selector)) = self.query.get("fieldSelector").map(FieldSelector::parse) else { return };
        // Two values for one field select nothing. Kubernetes then asks about the smaller one.
        let name = selector.required_values("metadata.name").min();
        if self.verb != "deletecollection" {
            self.name = name.filter(|name| names::path_segment(name).is_empty()).unwrap_or_default().to_owned();
        }
    }

    /// True for `/api/v1/...` and `/apis/<group>/<version>/...` with a resource in it.
    pub(crate) fn is_resource(&self) -> bool {
        self.is_resource
    }

    /// The Kubernetes verb for a resource, the lower-case HTTP method otherwise.
    pub(crate) fn verb(&self) -> &'static str {
        self.verb
    }

    /// The path without what follows its subresource: the path of a proxied request may hold a secret, as any query may.
    pub(crate) fn path_for_log(&self) -> &str {
        let end = self.rest_start.unwrap_or(usize::MAX).min(LOGGED_PATH_BYTES_MAX);
        &self.path[..self.path.floor_char_boundary(end)]
    }

    /// The decoded path.
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    pub(crate) fn group(&self) -> &str {
        &self.group
    }

    pub(crate) fn version(&self) -> &str {
        &self.version
    }

    /// The namespace that holds the objects.
    pub(crate) fn namespace(&self) -> &str {
        if self.is_namespace { "" } else { &self.scope }
    }

    /// The namespace for roles, audit policies and flow schemas: [`Self::namespace`], or the name of a Namespace.
    pub(crate) fn scope(&self) -> &str {
        &self.scope
    }

    pub(crate) fn resource(&self) -> &str {
        &self.resource
    }

    pub(crate) fn subresource(&self) -> &str {
        &self.subresource
    }

    /// The object's name: from the path, or the one name that the field selector of a list or watch admits.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// What follows the name and subresource, with its slash and not decoded.
    pub(crate) fn rest(&self) -> &str {
        &self.rest
    }

    /// Whether the path has two slashes in a row before [`Self::rest`]. Servers disagree on what that means.
    pub(crate) fn has_empty_segment(&self) -> bool {
        self.has_empty_segment
    }

    pub(crate) fn query(&self) -> &Query {
        &self.query
    }

    /// The parameter `fieldSelector` or `labelSelector`, if it narrows what is authorized.
    pub(crate) fn selector(&self, parameter: &'static str) -> &str {
        if self.is_narrowed { self.query.text(parameter) } else { "" }
    }

    /// True for server-side apply.
    pub(crate) fn applies(&self) -> bool {
        self.applies
    }

    /// True for a write to a resource. Its body is read before its handler runs.
    pub(crate) fn is_mutating(&self) -> bool {
        self.is_resource && !matches!(self.verb, "get" | "list") && !self.is_long_running()
    }

    /// True for requests that may stay open as long as both sides like.
    pub(crate) fn is_long_running(&self) -> bool {
        self.is_resource
            && (matches!(self.verb, "watch" | "proxy")
                || matches!(self.subresource.as_str(), "log" | "exec" | "attach" | "portforward" | "proxy"))
    }
}

fn check_ascii(headers: &HeaderMap, names: &[HeaderName]) -> Result<()> {
    match headers.iter().find(|(name, value)| names.contains(name) && !value.as_bytes().is_ascii()) {
        Some((name, _)) => Err(Status::bad_request(format!("the header {name} must be ASCII")).into()),
        None => Ok(()),
    }
}

/// What is left of a percent-encoded text after the part that decodes to `count` bytes.
fn skip_decoded(text: &str, count: usize) -> &str {
    let end = (0..count).fold(0, |at, _| at + if text.as_bytes().get(at) == Some(&b'%') { 3 } else { 1 });
    text.get(end..).unwrap_or_default()
}

fn method_verb(method: &Method) -> &'static str {
    match *method {
        Method::GET => "get",
        Method::HEAD => "head",
        Method::POST => "post",
        Method::PUT => "put",
        Method::PATCH => "patch",
        Method::DELETE => "delete",
        Method::OPTIONS => "options",
        _ => "",
    }
}

fn resource_verb(method: &Method) -> &'static str {
    match *method {
        Method::GET | Method::HEAD => "get",
        Method::POST => "create",
        Method::PUT => "update",
        Method::PATCH => "patch",
        Method::DELETE => "delete",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use http::{Request, Uri};

    use super::*;

    impl RequestInfo {
        pub(crate) fn new(method: &Method, uri: &Uri) -> Self {
            Self::read(&Request::builder().method(method).uri(uri).body(()).unwrap().into_parts().0).unwrap()
        }
    }

    fn get(uri: &str) -> RequestInfo {
        RequestInfo::new(&Method::GET, &uri.parse().unwrap())
    }

    #[test]
    fn paths_are_read_as_upstream_reads_them() {
        let cases = [
            ("GET", "/api/v1/namespaces/ns/pods", "list  v1 ns pods  "),
            ("GET", "/api/v1/namespaces/ns/pods?watch=true", "watch  v1 ns pods  "),
            ("GET", "/api/v1/namespaces/ns/pods?watch=0", "list  v1 ns pods  "),
            ("GET", "/api/v1/watch/namespaces/ns/pods/p", "watch  v1 ns pods  p"),
            ("GET", "/api/v1/namespaces/ns/pods/p/log", "get  v1 ns pods log p"),
            ("POST", "/api/v1/namespaces/ns/pods/p/binding", "create  v1 ns pods binding p"),
            ("GET", "/api/v1/namespaces", "list  v1  namespaces  "),
            ("GET", "/api/v1/namespaces/ns", "get  v1 ns namespaces  ns"),
            ("PUT", "/api/v1/namespaces/ns/finalize", "update  v1 ns namespaces finalize ns"),
            ("PATCH", "/apis/apps/v1/namespaces/ns/deployments/web/scale", "patch apps v1 ns deployments scale web"),
            ("DELETE", "/apis/apps/v1/namespaces/ns/deployments", "deletecollection apps v1 ns deployments  "),
            ("GET", "/apis/rbac.authorization.k8s.io/v1/clusterroles/system%3Anode", {
                "get rbac.authorization.k8s.io v1  clusterroles  system:node"
            }),
            ("GET", "/api/v1/namespaces/ns/secrets?fieldSelector=metadata.name%3Dtls", "list  v1 ns secrets  tls"),
            ("DELETE", "/api/v1/nodes?fieldSelector=metadata.name%3Dn", "deletecollection  v1  nodes  "),
            ("GET", "/api/v1/pods?watch=0&watch=1", "list  v1  pods  "),
            ("GET", "/api/v1/pods/", "list  v1  pods  "),
            ("GET", "/%61pi/v1/namespaces/ns/pods/p%2Flog", "get  v1 ns pods log p"),
            ("GET", "/api/v1/namespaces//pods", "list  v1  pods  "),
            ("DELETE", "/api/v1/watch/nodes/n", "watch  v1  nodes  n"),
            ("POST", "/api/v1/proxy/nodes/n/logs", "proxy  v1  nodes  n"),
            ("GET", "/api/v1/watch/nodes?fieldSelector=metadata.name=a", "watch  v1  nodes  "),
            ("GET", "/api/v1/nodes?fieldSelector=metadata.name=a&fieldSelector=metadata.name=b", "list  v1  nodes  a"),
            ("GET", "/api/v1/nodes?fieldSelector=metadata.name=a%5C,b", "list  v1  nodes  a,b"),
            ("GET", "/api/v1/nodes?fieldSelector=metadata.name=b,metadata.name=a", "list  v1  nodes  a"),
            ("GET", "/api/v1/nodes?fieldSelector=metadata.name=a,nonsense", "list  v1  nodes  "),
            ("GET", "/api/v1/nodes?fieldSelector=metadata.name=a/b", "list  v1  nodes  "),
            ("GET", "/api/v1/namespaces?fieldSelector=metadata.name=a", "list  v1  namespaces  a"),
        ];
        for (method, uri, expected) in cases {
            let info = RequestInfo::new(&method.parse().unwrap(), &uri.parse().unwrap());
            assert!(info.is_resource, "{uri}");
            let got =
                [info.verb, &info.group, &info.version, &info.scope, &info.resource, &info.subresource, &info.name];
            assert_eq!(got.join(" "), expected, "{uri}");
        }
    }

    #[test]
    fn only_a_namespaces_own_path_is_authorized_in_a_namespace_that_does_not_hold_it() {
        for (uri, namespace) in [
            ("/api/v1/namespaces/a", ""),
            ("/api/v1/namespaces/a/status", ""),
            ("/api/v1/namespaces/a/namespaces/a", "a"),
            ("/apis/example.com/v1/namespaces/a", "a"),
        ] {
            assert_eq!([get(uri).scope(), get(uri).namespace()], ["a", namespace], "{uri}");
        }
    }

    #[test]
    fn what_follows_a_proxy_is_kept_as_it_was_sent() {
        for (uri, expected) in [
            ("/api/v1/namespaces/a/pods/b/proxy", ""),
            ("/api/v1/namespaces/a/pods/b/proxy/", "/"),
            ("/api/v1/namespaces/a/pods/b%3A80/proxy/x%2Fy//z/?a=%zz;b", "/x%2Fy//z/"),
            ("/api/v1/nodes/n/proxy%2Fpods", "/pods"),
        ] {
            assert_eq!(get(uri).rest(), expected, "{uri}");
            assert!(!get(uri).has_empty_segment(), "{uri}");
        }
    }

    #[test]
    fn other_paths_keep_the_method_as_verb() {
        for path in ["/api", "/api/v1", "/apis/apps/v1", "/healthz", "/", "/version"] {
            let info = get(path);
            assert_eq!((info.is_resource, info.verb, info.path.as_str()), (false, "get", path));
        }
    }
}

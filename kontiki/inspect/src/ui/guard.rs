//! Keeps other sites and the pods' own pages away from the user's rights.

use apimachinery::percent::decode;
use http::{HeaderMap, HeaderName, HeaderValue, header, request::Parts};

use crate::any_kind::Failure;

const API_ROOTS: [&str; 4] = ["api", "apis", "openapi", "version"];
const PROTECTIONS: [(&str, &str); 7] = [
    // For everything but the page's own files: nothing in a response can run.
    ("content-security-policy", "default-src 'none'; sandbox; frame-ancestors 'none'"),
    ("cache-control", "no-store"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];

fn forbidden(message: impl ToString) -> Failure {
    Failure::new(403, "Forbidden", message)
}

/// Refuses a request for another host, which DNS rebinding makes, and one from another origin. Returns the host.
pub(super) fn check_origin(request: &Parts, port: u16) -> Result<&str, Failure> {
    let mut hosts = request.headers.get_all(header::HOST).iter();
    let host = hosts.next().and_then(|host| host.to_str().ok()).filter(|_| hosts.next().is_none()).unwrap_or_default();
    let (name, named_port) = host.split_once(':').unwrap_or((host, "80"));
    if !matches!(name, "127.0.0.1" | "localhost") || named_port != port.to_string() || request.uri.authority().is_some()
    {
        return Err(forbidden(format!("open http://127.0.0.1:{port}/; a forwarded port must have the same number")));
    }
    let own = format!("http://{host}");
    if request.headers.get_all(header::ORIGIN).iter().any(|origin| origin != own.as_str()) {
        return Err(forbidden("requests from other origins are refused"));
    }
    Ok(host)
}

pub(super) fn protect(headers: &mut HeaderMap) {
    for (name, value) in PROTECTIONS {
        headers.entry(HeaderName::from_static(name)).or_insert(HeaderValue::from_static(value));
    }
}

/// Whether the path is forwarded to the masters.
pub(super) fn is_api(path: &str) -> bool {
    API_ROOTS.contains(&path.split('/').nth(1).unwrap_or_default())
}

/// The subresource of an API path, or the empty string. Refuses `proxy`, and what a server might read differently.
pub(super) fn subresource(path: &str) -> Result<String, Failure> {
    let segments: Option<Vec<String>> = path.split('/').filter(|segment| !segment.is_empty()).map(decode).collect();
    let is_plain = |segment: &String| !matches!(segment.as_str(), "." | "..") && !segment.contains(['/', '%']);
    let segments = segments.filter(|segments| segments.iter().all(is_plain));
    let segments = segments.ok_or_else(|| forbidden("the path has a segment that no object can be named"))?;
    let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
    let rest = match segments.as_slice() {
        ["api", _, rest @ ..] | ["apis", _, _, rest @ ..] => rest,
        _ => &[],
    };
    let is_proxy = |segment: &str| segment.eq_ignore_ascii_case("proxy");
    let is_legacy_proxy = rest.len() > 1 && is_proxy(rest[0]);
    let rest = rest.trim_prefix(&["watch"]);
    let rest = if let ["namespaces", _, within @ ..] = rest { within } else { rest };
    let subresource = rest.get(2).copied().unwrap_or_default();
    if is_legacy_proxy || is_proxy(subresource) {
        return Err(forbidden(
            "the dashboard does not serve the pages of pods, Services or nodes: use kubectl port-forward",
        ));
    }
    Ok(subresource.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_own_host_and_origin_pass() {
        let passes = |target: &str, headers: &[(&str, &str)]| {
            let request = headers.iter().fold(http::Request::get(target), |it, (name, value)| it.header(*name, *value));
            check_origin(&request.body(()).unwrap().into_parts().0, 7000).is_ok()
        };
        let own = ("host", "127.0.0.1:7000");
        assert!(passes("/", &[own]) && passes("/", &[("host", "localhost:7000"), ("origin", "http://localhost:7000")]));
        for host in ["other.test:7000", "127.0.0.1", "127.0.0.1:7001", "localhost.other.test:7000", "127.0.0.1:7000:1"]
        {
            assert!(!passes("/", &[("host", host)]), "{host}");
        }
        for origin in ["null", "http://127.0.0.1:7001", "https://127.0.0.1:7000", "http://localhost:7000"] {
            assert!(!passes("/", &[own, ("origin", origin)]), "{origin}");
        }
        assert!(!passes("/", &[]) && !passes("/", &[own, own]) && !passes("http://other.test/", &[own]));
    }

    #[test]
    fn proxy_is_refused_in_any_spelling_but_not_as_a_name() {
        for path in [
            "/api/v1/namespaces/a/pods/p/proxy",
            "/api/v1/namespaces/a/services/https:s:443/proxy/x",
            "/api/v1/nodes/n/proxy/",
            "/api/v1/nodes/n/PROXY",
            "/api/v1/nodes/n/%70roxy",
            "/api/v1/nodes/n/%2570roxy",
            "/api//v1/nodes//n///proxy",
            "/api/v1/nodes/n%2Fproxy",
            "/api/v1/nodes/n/./proxy",
            "/api/v1/nodes/n/x/../proxy",
            "/api/v1/nodes/n/%",
            "/api/v1/watch/nodes/n/proxy",
            "/api/v1/%77atch/%6eamespaces/a/pods/p/proxy",
            "/api/v1/proxy/nodes/n",
            "/apis/example.com/v1/namespaces/a/things/t/proxy",
            "/version/../api/v1/nodes/n/proxy",
        ] {
            assert_eq!(subresource(path).map_err(|failure| failure.code), Err(403), "{path}");
        }
        for (path, expected) in [
            ("/api/v1/namespaces/proxy", ""),
            ("/api/v1/namespaces/proxy/pods/proxy", ""),
            ("/api/v1/namespaces/proxy/pods/proxy/log", "log"),
            ("/apis/rbac.authorization.k8s.io/v1/clusterroles/system%3Aproxy", ""),
            ("/apis", ""),
        ] {
            assert_eq!(subresource(path).as_deref(), Ok(expected), "{path}");
        }
    }
}

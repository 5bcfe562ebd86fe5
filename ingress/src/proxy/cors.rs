//! Cross-origin resource sharing.

use http::{
    HeaderMap, HeaderName, HeaderValue, Method,
    header::{
        ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
        ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
        ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
    },
    request::Parts,
};

use super::headers::parse_value;
use crate::route_table;

/// [`route_table::Cors`], parsed.
pub(super) struct Cors {
    origins: Vec<String>,
    methods: HeaderValue,
    headers: HeaderValue,
    expose: HeaderValue,
    credentials: bool,
    max_age: HeaderValue,
}

/// The headers that a request's response gets.
pub(super) struct Grant(Vec<(HeaderName, HeaderValue)>);

pub(super) fn is_preflight(request: &Parts) -> bool {
    request.method == Method::OPTIONS
        && request.headers.contains_key(ORIGIN)
        && request.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD)
}

impl Cors {
    pub(super) fn new(cors: &route_table::Cors) -> Result<Self, String> {
        Ok(Self {
            origins: cors.origins.iter().map(|origin| origin.to_ascii_lowercase()).collect(),
            methods: parse_value(&cors.methods)?,
            headers: parse_value(&cors.headers)?,
            expose: parse_value(&cors.expose)?,
            credentials: cors.credentials,
            max_age: cors.max_age.into(),
        })
    }

    pub(super) fn grant(&self, request: &Parts) -> Grant {
        let mut headers = Vec::new();
        let Some(origin) = request.headers.get(ORIGIN) else { return Grant(headers) };
        let text = origin.to_str().unwrap_or_default().to_ascii_lowercase();
        if self.origins.iter().any(|pattern| is_match(pattern, &text)) {
            headers.push((ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone()));
            if self.credentials {
                headers.push((ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true")));
            }
        } else if self.origins.iter().any(|pattern| pattern == "*") {
            headers.push((ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*")));
        } else {
            return Grant(headers);
        }
        headers.push((ACCESS_CONTROL_EXPOSE_HEADERS, self.expose.clone()));
        if is_preflight(request) {
            // With credentials, browsers take `*` for a name and not for a wildcard.
            let allowed = |value: &HeaderValue, asked: HeaderName| match request.headers.get(asked) {
                _ if !self.credentials || value != "*" => value.clone(),
                Some(asked) => asked.clone(),
                None => HeaderValue::from_static(""),
            };
            headers.push((ACCESS_CONTROL_ALLOW_METHODS, allowed(&self.methods, ACCESS_CONTROL_REQUEST_METHOD)));
            headers.push((ACCESS_CONTROL_ALLOW_HEADERS, allowed(&self.headers, ACCESS_CONTROL_REQUEST_HEADERS)));
            headers.push((ACCESS_CONTROL_MAX_AGE, self.max_age.clone()));
        }
        Grant(headers)
    }
}

impl Grant {
    /// The route's policy replaces the backend's.
    pub(super) fn apply(self, headers: &mut HeaderMap) {
        headers.remove(ACCESS_CONTROL_ALLOW_ORIGIN);
        headers.remove(ACCESS_CONTROL_ALLOW_CREDENTIALS);
        headers.append(VARY, HeaderValue::from_static("Origin"));
        for (name, value) in self.0.into_iter().filter(|(_, value)| !value.is_empty()) {
            headers.insert(name, value);
        }
    }
}

/// Whether an origin is the pattern's, whose `*` stands for one or more labels. `*` alone is not handled here.
fn is_match(pattern: &str, origin: &str) -> bool {
    if pattern == "*://*" {
        return origin.contains("://");
    }
    let Some((before, after)) = pattern.split_once('*') else { return pattern == origin };
    let labels = origin.strip_circumfix(before, after).unwrap_or_default();
    !before.is_empty()
        && !labels.is_empty()
        && labels.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'))
}

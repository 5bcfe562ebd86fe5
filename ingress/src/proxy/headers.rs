//! Headers: those of one hop, those that name the client, and the changes that a route asks for.

use http::{
    HeaderMap, HeaderName, HeaderValue, StatusCode,
    header::{CONNECTION, CONTENT_LENGTH, COOKIE, EXPECT, HOST, MAX_FORWARDS, TE, TRANSFER_ENCODING, UPGRADE},
};

use super::origin::Origin;
use crate::route_table::HeaderChanges;

pub(super) const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const X_FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
pub(super) const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
/// Of the names in `Connection`, those that also apply to trailers.
const OPTIONS_KEPT_MAX: usize = 16;

/// [`HeaderChanges`], parsed.
pub(super) struct Changes {
    remove: Vec<HeaderName>,
    set: Vec<(HeaderName, HeaderValue)>,
    add: Vec<(HeaderName, HeaderValue)>,
}

impl Changes {
    pub(super) fn new(changes: &HeaderChanges) -> Result<Self, String> {
        let name = |text: &String| changeable_name(text);
        let pair = |(key, value): &(String, String)| Ok::<_, String>((name(key)?, parse_value(value)?));
        Ok(Self {
            remove: changes.remove.iter().map(name).collect::<Result<_, _>>()?,
            set: changes.set.iter().map(pair).collect::<Result<_, _>>()?,
            add: changes.add.iter().map(pair).collect::<Result<_, _>>()?,
        })
    }

    pub(super) fn apply(&self, headers: &mut HeaderMap) {
        for name in &self.remove {
            headers.remove(name);
        }
        for (name, value) in &self.set {
            headers.insert(name.clone(), value.clone());
        }
        for (name, value) in &self.add {
            headers.append(name.clone(), value.clone());
        }
    }
}

pub(super) fn parse_name(text: &str) -> Result<HeaderName, String> {
    HeaderName::from_bytes(text.as_bytes()).map_err(|_| format!("{text:?} is not a header name"))
}

/// The name of a header that does not frame the message.
pub(super) fn changeable_name(text: &str) -> Result<HeaderName, String> {
    let name = parse_name(text)?;
    let frames = [CONTENT_LENGTH, TRANSFER_ENCODING, CONNECTION, UPGRADE].contains(&name);
    if frames { Err(format!("the header {name} cannot be changed")) } else { Ok(name) }
}

/// Removes a header, also where it has other punctuation, which backends with CGI's names do not tell apart.
pub(super) fn remove_spellings(headers: &mut HeaderMap, name: &HeaderName) {
    fn letters(name: &HeaderName) -> impl Iterator<Item = u8> {
        name.as_str().bytes().map(|byte| if byte.is_ascii_alphanumeric() { byte } else { b'-' })
    }
    let spellings: Vec<_> = headers.keys().filter(|other| letters(other).eq(letters(name))).cloned().collect();
    for spelling in spellings {
        headers.remove(spelling);
    }
}

pub(super) fn parse_value(text: &str) -> Result<HeaderValue, String> {
    HeaderValue::from_bytes(text.as_bytes()).map_err(|_| format!("{text:?} is not a header value"))
}

/// The items of a header that is a comma-separated list.
pub(super) fn items(headers: &HeaderMap, name: HeaderName) -> impl DoubleEndedIterator<Item = &[u8]> {
    let values = headers.get_all(name).into_iter();
    values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// The protocol that a request wants to switch to. Never HTTP itself: its further requests would bypass the routes.
pub(super) fn upgrade(headers: &HeaderMap) -> Option<HeaderValue> {
    let protocol = headers.get(UPGRADE)?;
    let text = protocol.to_str().ok()?.to_ascii_lowercase();
    let is_http = text.contains(',') || ["h2", "http", "tls"].iter().any(|prefix| text.starts_with(prefix));
    let is_asked = items(headers, CONNECTION).any(|item| item.eq_ignore_ascii_case(b"upgrade"));
    (is_asked && !is_http).then(|| protocol.clone())
}

pub(super) fn set_upgrade(headers: &mut HeaderMap, protocol: HeaderValue) {
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, protocol);
}

/// HTTP/1 asks the sender of `TE` to name it in `Connection`.
pub(super) fn declare_te(headers: &mut HeaderMap) {
    if headers.contains_key(TE) {
        headers.append(CONNECTION, HeaderValue::from_static("TE"));
    }
}

/// Whether a request expects nothing, or only `100 Continue`.
pub(super) fn has_known_expectations(headers: &HeaderMap) -> bool {
    items(headers, EXPECT).all(|item| item.is_empty() || item.eq_ignore_ascii_case(b"100-continue"))
}

fn is_of_one_hop(name: &HeaderName) -> bool {
    let name = name.as_str();
    matches!(name, "connection" | "keep-alive" | "te" | "transfer-encoding" | "upgrade" | "http2-settings")
        || matches!(name, "proxy-authenticate" | "proxy-authorization" | "proxy-connection")
}

/// Whether backends take the header for a proxy's word. Many of them read `_` as `-`, and CGI reads `Proxy` as its own.
fn is_reserved(name: &HeaderName) -> bool {
    let name = name.as_str();
    let begins = |prefix: &str| {
        name.len() >= prefix.len()
            && name.bytes().zip(prefix.bytes()).all(|(ours, its)| ours == its || (ours, its) == (b'_', b'-'))
    };
    matches!(name, "forwarded" | "proxy") || begins("x-forwarded-") || begins("x-real-ip")
}

/// The fields that a message's `Connection` header names. They are for one hop, in its head and in its trailers.
pub(super) struct ConnectionOptions(Vec<HeaderName>);

impl ConnectionOptions {
    fn of(headers: &HeaderMap) -> Self {
        let named = items(headers, CONNECTION).filter(|item| !item.eq_ignore_ascii_case(b"keep-alive"));
        Self(named.filter_map(|item| HeaderName::from_bytes(item).ok()).collect())
    }

    /// Removes these fields, those that are always for one hop, and those that `is_unwanted` accepts.
    fn remove(&self, fields: &mut HeaderMap, is_unwanted: fn(&HeaderName) -> bool) {
        let unwanted: Vec<_> = fields.keys().filter(|name| is_of_one_hop(name) || is_unwanted(name)).cloned().collect();
        for name in unwanted.iter().chain(&self.0) {
            fields.remove(name);
        }
    }

    /// What is remembered while the body passes.
    fn kept(mut self) -> Self {
        self.0.truncate(OPTIONS_KEPT_MAX);
        self.0.shrink_to(OPTIONS_KEPT_MAX);
        self
    }

    /// Removes what a request could not have in its head, and what only a head may have.
    pub(super) fn clean_request_trailers(&self, trailers: &mut HeaderMap) {
        self.remove(trailers, |name| is_reserved(name) || [CONTENT_LENGTH, HOST].contains(name));
    }

    pub(super) fn clean_response_trailers(&self, trailers: &mut HeaderMap) {
        self.remove(trailers, |name| *name == CONTENT_LENGTH);
    }
}

/// Removes what must not reach a backend, and joins the cookies that HTTP/2 sends one by one.
pub(super) fn clean_request(headers: &mut HeaderMap) -> ConnectionOptions {
    let takes_trailers = items(headers, TE).any(|item| item.eq_ignore_ascii_case(b"trailers"));
    let options = ConnectionOptions::of(headers);
    options.remove(headers, |name| is_reserved(name) || *name == EXPECT);
    if takes_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    if headers.get_all(COOKIE).iter().nth(1).is_some() {
        let cookies: Vec<_> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
        if let Ok(joined) = HeaderValue::from_bytes(&cookies.join(b"; ".as_slice())) {
            headers.insert(COOKIE, joined);
        }
    }
    options.kept()
}

/// Whether a message has no other transfer encoding than `chunked`.
pub(super) fn is_chunked_or_plain(headers: &HeaderMap) -> bool {
    let mut encodings = headers.get_all(TRANSFER_ENCODING).iter();
    encodings.next().is_none_or(|first| first.as_bytes().eq_ignore_ascii_case(b"chunked")) && encodings.next().is_none()
}

/// Counts this proxy in `Max-Forwards`. Returns whether the request may go on.
pub(super) fn count_hop(headers: &mut HeaderMap) -> bool {
    let hops = headers.get(MAX_FORWARDS).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    if let Some(left) = hops.and_then(|hops| hops.checked_sub(1)) {
        headers.insert(MAX_FORWARDS, left.into());
    }
    hops != Some(0)
}

/// Removes what must not reach a client, and leaves at most one valid `Content-Length`.
pub(super) fn clean_response(headers: &mut HeaderMap, status: StatusCode) -> ConnectionOptions {
    let has_no_length = status.is_informational() || status == StatusCode::NO_CONTENT;
    let is_number = |text: &[u8]| !text.is_empty() && text.iter().all(u8::is_ascii_digit);
    let mut lengths = headers.get_all(CONTENT_LENGTH).iter();
    let is_plain = lengths.next().is_none_or(|first| is_number(first.as_bytes())) && lengths.next().is_none();
    if has_no_length || headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    } else if !is_plain {
        // hyper accepts a repeated length, and checks none in a response without a body.
        let first = items(headers, CONTENT_LENGTH).next().filter(|first| is_number(first));
        let agreed = first.filter(|first| items(headers, CONTENT_LENGTH).all(|other| other == *first));
        match agreed.and_then(|length| HeaderValue::from_bytes(length).ok()) {
            Some(length) => headers.insert(CONTENT_LENGTH, length),
            None => headers.remove(CONTENT_LENGTH),
        };
    }
    let options = ConnectionOptions::of(headers);
    options.remove(headers, |_| false);
    options.kept()
}

/// Tells the backend who the client is, and what it asked for.
pub(super) fn set_forwarded(headers: &mut HeaderMap, client: &Origin, authority: HeaderValue) {
    headers.reserve(5);
    headers.insert(X_FORWARDED_FOR, client.address_text.clone());
    headers.insert(X_REAL_IP, client.address_text.clone());
    headers.insert(X_FORWARDED_HOST, authority);
    headers.insert(X_FORWARDED_PORT, client.port_text.clone());
    headers.insert(X_FORWARDED_PROTO, HeaderValue::from_static(client.scheme()));
}

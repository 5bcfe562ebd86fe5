//! Parses URLs as Go's `net/url` does. The `url` crate follows WHATWG, which accepts and normalises other inputs.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use apimachinery::validation::quoted;

/// The parts of a URL, as they were written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Url {
    /// In lower case.
    pub(super) scheme: String,
    /// With the port, and unescaped.
    pub(super) host: String,
    /// Escaped.
    pub(super) path: String,
    user: Option<String>,
    /// What follows the scheme if that is not a slash, as in `mailto:a@b`.
    opaque: String,
    query: Option<String>,
    fragment: String,
}

impl Url {
    /// Parses an absolute URL or an absolute path.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        Self::check(text)?;
        let (before, fragment) = text.split_once('#').unwrap_or((text, ""));
        let url = parts(before, false).map_err(|why| failure(before, &why))?;
        unescape(fragment).map_err(|why| failure(text, &why))?;
        Ok(Self { fragment: fragment.to_owned(), ..url })
    }

    /// Checks that the text can be the target of an HTTP request.
    pub(crate) fn check(text: &str) -> Result<(), String> {
        parts(text, true).map(drop).map_err(|why| failure(text, &why))
    }

    /// The host without brackets, and the port.
    pub(super) fn host_and_port(&self) -> (&str, &str) {
        let split = self.host.rsplit_once(':').filter(|(_, port)| is_digits(port));
        let (host, port) = split.unwrap_or((&self.host, ""));
        (host.strip_circumfix('[', ']').unwrap_or(host), port)
    }

    /// The values of each query parameter. Malformed parameters are left out.
    pub(super) fn query(&self) -> BTreeMap<String, Vec<String>> {
        let decode = |text: &str| unescape(&text.replace('+', " ")).ok().map(|bytes| lossy(&bytes));
        let mut parameters = BTreeMap::<_, Vec<_>>::new();
        let pairs = self.query.as_deref().unwrap_or_default().split('&');
        for pair in pairs.filter(|pair| !pair.is_empty() && !pair.contains(';')) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            if let (Some(name), Some(value)) = (decode(name), decode(value)) {
                parameters.entry(name).or_default().push(value);
            }
        }
        parameters
    }

    /// About the length of the text that it was parsed from.
    pub(super) fn bytes(&self) -> usize {
        let optional = [&self.user, &self.query].into_iter().flatten();
        optional.chain([&self.scheme, &self.host, &self.path, &self.opaque, &self.fragment]).map(String::len).sum()
    }
}

fn failure(text: &str, why: &str) -> String {
    format!("parse {}: {why}", quoted(text))
}

fn parts(text: &str, is_request: bool) -> Result<Url, String> {
    if text.bytes().any(|byte| byte.is_ascii_control()) {
        return Err("net/url: invalid control character in URL".into());
    }
    match text {
        "" if is_request => return Err("empty url".into()),
        "*" => return Ok(Url { path: "*".into(), ..Url::default() }),
        _ if text.starts_with(':') => return Err("missing protocol scheme".into()),
        _ => {}
    }
    let (scheme, rest) = text.split_once(':').filter(|(scheme, _)| is_scheme(scheme)).unwrap_or(("", text));
    let (mut rest, query) = rest.split_once('?').map_or((rest, None), |(rest, query)| (rest, Some(query.to_owned())));
    let mut url = Url { scheme: scheme.to_ascii_lowercase(), query, ..Url::default() };
    if !rest.starts_with('/') && !scheme.is_empty() {
        return Ok(Url { opaque: rest.to_owned(), ..url });
    }
    if !rest.starts_with('/') && is_request {
        return Err("invalid URI for request".into());
    }
    if let Some(after) = rest.strip_prefix("//")
        && (!scheme.is_empty() || !is_request && !after.starts_with('/'))
    {
        let authority;
        (authority, rest) = after.split_at(after.find('/').unwrap_or(after.len()));
        let (user, host_and_port) = authority.rsplit_once('@').map_or((None, authority), |(a, b)| (Some(a), b));
        url.host = host(host_and_port)?;
        url.user = user.map(user_info).transpose()?;
    }
    url.path = escaped_path(rest)?;
    Ok(url)
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphabetic()) && text.bytes().all(|byte| is_among(byte, b"+-."))
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether the byte is a letter, a digit or one of `others`.
fn is_among(byte: u8, others: &[u8]) -> bool {
    byte.is_ascii_alphanumeric() || others.contains(&byte)
}

fn user_info(text: &str) -> Result<String, String> {
    if !text.bytes().all(|byte| is_among(byte, b"-._:~!$&'()*+,;=%@")) {
        return Err("net/url: invalid userinfo".into());
    }
    unescape(text).map(|bytes| lossy(&bytes))
}

fn host(text: &str) -> Result<String, String> {
    let port = match text.starts_with('[') {
        true => text.rsplit_once(']').ok_or("missing ']' in host")?.1,
        false => text.rfind(':').map_or("", |colon| &text[colon..]),
    };
    if !port.is_empty() && !port.strip_prefix(':').is_some_and(is_digits) {
        return Err(format!("invalid port {} after host", quoted(port)));
    }
    for (at, byte) in text.bytes().enumerate() {
        if byte == b'%' {
            // Only the percent sign before a zone and the bytes of non-ASCII names may be escaped.
            let escaped = escape_at(text.as_bytes(), at)?;
            if escaped.is_ascii() && escaped != b'%' {
                return Err(bad_escape(text.as_bytes(), at));
            }
        } else if byte.is_ascii() && !is_among(byte, b"-._~!$&'()*+,;=:[]<>\"") {
            return Err(format!("invalid character {} in host name", quoted(&text[at..=at])));
        }
    }
    let host = lossy(&unescape(text)?);
    if let Some((literal, _)) = host.strip_prefix('[').and_then(|rest| rest.rsplit_once(']')) {
        let address = literal.split_once('%').map_or(literal, |(address, _)| address);
        let parsed = crate::library::network::parse::any_address(address);
        if parsed.map_err(|why| format!("invalid host: {why}"))?.is_ipv4() {
            return Err("invalid IP-literal".into());
        }
    }
    Ok(host)
}

/// The path as it was written if nothing in it needs escaping, and otherwise escaped again.
fn escaped_path(text: &str) -> Result<String, String> {
    const PLAIN: &[u8] = b"-._~$&+,/:;=@";
    let bytes = unescape(text)?;
    if text.bytes().all(|byte| is_among(byte, PLAIN) || b"!'()*[]%".contains(&byte)) {
        return Ok(text.to_owned());
    }
    let mut escaped = String::with_capacity(text.len());
    for byte in bytes {
        if is_among(byte, PLAIN) {
            escaped.push(char::from(byte));
        } else {
            write!(escaped, "%{byte:02X}").map_err(|error| error.to_string())?;
        }
    }
    Ok(escaped)
}

fn unescape(text: &str) -> Result<Vec<u8>, String> {
    let (text, mut bytes, mut at) = (text.as_bytes(), Vec::with_capacity(text.len()), 0);
    while let Some(&byte) = text.get(at) {
        bytes.push(if byte == b'%' { escape_at(text, at)? } else { byte });
        at += if byte == b'%' { 3 } else { 1 };
    }
    Ok(bytes)
}

/// The byte that the escape at this offset stands for.
fn escape_at(text: &[u8], at: usize) -> Result<u8, String> {
    let digit = |offset: usize| char::from(*text.get(at + offset)?).to_digit(16);
    let byte = digit(1).zip(digit(2)).and_then(|(high, low)| u8::try_from(high * 16 + low).ok());
    byte.ok_or_else(|| bad_escape(text, at))
}

fn bad_escape(text: &[u8], at: usize) -> String {
    format!("invalid URL escape {}", quoted(&lossy(&text[at..text.len().min(at + 3)])))
}

fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

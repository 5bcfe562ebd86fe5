//! Checks of users' values, so that the proxy gets only what it can use.

use std::collections::BTreeMap;

use http::uri::PathAndQuery;
use http::{HeaderName, HeaderValue};
use parking_lot::Mutex;
use ring::digest::{Context, SHA256};
use rustls::pki_types::{CertificateDer, pem::PemObject as _};

use crate::address_range;
use crate::route_table::{Certificate, REGEX_SIZE_MAX};

const REMEMBERED_MAX: usize = 1 << 15;
/// An eighth of what a namespace has.
const REGEX_STEPS_MAX: usize = super::budget::STEPS_MAX / 8;
const QUOTED_CHARACTERS_MAX: usize = 80;

type Verdict = Result<(), String>;

/// Every change translates all routes again, and compiling a pattern or parsing an RSA key takes up to a millisecond.
static VERDICTS: Mutex<BTreeMap<Vec<u8>, Verdict>> = Mutex::new(BTreeMap::new());

fn remembered(inputs: &[&str], check: &dyn Fn() -> Verdict) -> Verdict {
    let mut context = Context::new(&SHA256);
    for input in inputs {
        context.update(&input.len().to_le_bytes());
        context.update(input.as_bytes());
    }
    let key = context.finish().as_ref().to_vec();
    if let Some(verdict) = VERDICTS.lock().get(&key) {
        return verdict.clone();
    }
    let verdict = check();
    let mut verdicts = VERDICTS.lock();
    if verdicts.len() >= REMEMBERED_MAX {
        verdicts.clear();
    }
    verdicts.insert(key, verdict.clone());
    verdict
}

/// A user's text for a message: quoted, and cut if it is long.
pub(super) fn quoted(text: &str) -> String {
    let start: String = text.chars().take(QUOTED_CHARACTERS_MAX).collect();
    if start.len() < text.len() { format!("{start:?}...") } else { format!("{start:?}") }
}

/// An estimate of the work to compile a pattern. Classes cost the most: each is a copy of a Unicode table, and to ignore case, all
/// characters of one in brackets are looked up.
pub(super) fn regex_steps(pattern: &str) -> usize {
    let (mut steps, mut depth, mut last) = (50_000 + 200 * pattern.len(), 0_usize, ' ');
    for letter in pattern.chars() {
        steps += match (last, letter) {
            ('\\', 'p' | 'P') => 1_000_000,
            ('\\', 'D' | 'S' | 'W' | 'u' | 'U' | 'x') if depth > 0 => 1_000_000,
            ('\\', 'w' | 'W') => 50_000,
            ('\\', _) | ('[' | '^', ']') => 0,
            (_, '[') => {
                depth += 1;
                if depth > 1 { 1_000_000 } else { 0 }
            }
            (_, ']') => {
                depth = depth.saturating_sub(1);
                0
            }
            _ if depth > 0 && !letter.is_ascii() => letter as usize,
            _ => 0,
        };
        last = if last == '\\' { ' ' } else { letter };
    }
    steps.min(REGEX_STEPS_MAX)
}

/// `pattern` between `before` and `after`, if it compiles.
pub(super) fn regex(before: &str, pattern: &str, after: &str) -> Result<String, String> {
    if regex_steps(pattern) == REGEX_STEPS_MAX {
        return Err(format!("the regular expression {} is too complex: use fewer character classes", quoted(pattern)));
    }
    let whole = format!("{before}(?:{pattern}){after}");
    let compile = |text: &str| regex::RegexBuilder::new(text).size_limit(REGEX_SIZE_MAX).build().map(drop);
    remembered(&[&whole], &|| {
        // Alone too, or `a)|(b` would escape its anchors.
        compile(pattern).and_then(|()| compile(&whole)).map_err(|error| {
            let text = error.to_string();
            let cause = text.lines().last().unwrap_or_default().trim_start_matches("error: ");
            format!("the regular expression {} is not valid: {cause}", quoted(pattern))
        })
    })?;
    Ok(whole)
}

pub(super) fn certificate(certificate: &Certificate) -> Verdict {
    remembered(&[&certificate.chain, &certificate.key], &|| {
        crate::key_pair::load(certificate).map(drop).map_err(str::to_owned)
    })
}

pub(super) fn authorities(bundle: &str) -> Verdict {
    remembered(&["CA", "", bundle], &|| {
        let mut roots = rustls::RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(bundle.as_bytes()) {
            let added = certificate.ok().and_then(|certificate| roots.add(certificate).ok());
            added.ok_or("has a malformed certificate in ca.crt")?;
        }
        if roots.is_empty() { Err("has no PEM certificate in the key ca.crt".to_owned()) } else { Ok(()) }
    })
}

/// The name in lower case.
pub(super) fn header_name(name: &str) -> Result<String, String> {
    let parsed = HeaderName::try_from(name).map_err(|_| format!("{} is not a valid header name", quoted(name)))?;
    Ok(parsed.as_str().to_owned())
}

/// Each variable can stand for most of a request's head, so their number bounds what one request costs the shared proxy.
pub(super) fn few_variables(text: &str) -> Result<(), String> {
    if text.matches('$').count() > 16 { Err("it has too many variables: use at most 16".to_owned()) } else { Ok(()) }
}

pub(super) fn header_value(value: &str) -> Result<String, String> {
    HeaderValue::from_bytes(value.as_bytes()).map_err(|_| format!("{} is not a valid header value", quoted(value)))?;
    Ok(value.to_owned())
}

/// A host name without a port.
pub(super) fn host_name(name: &str) -> Result<String, String> {
    let lower = name.to_ascii_lowercase();
    if apimachinery::names::dns1123_subdomain(&lower).is_empty() {
        Ok(lower)
    } else {
        Err(format!("{} is not a valid host name", quoted(name)))
    }
}

/// An absolute path that may have a query.
pub(super) fn path_and_query(text: &str) -> Result<String, String> {
    if text.starts_with('/') && text.is_ascii() && !text.contains('#') && text.parse::<PathAndQuery>().is_ok() {
        Ok(text.to_owned())
    } else {
        Err(format!("{} is not a valid path: begin with \"/\" and percent-encode special characters", quoted(text)))
    }
}

/// An absolute path.
pub(super) fn path(text: &str) -> Result<String, String> {
    if text.contains('?') {
        Err(format!("the path {} must not have a query", quoted(text)))
    } else {
        path_and_query(text)
    }
}

/// An address or a range, as a range.
pub(super) fn cidr(text: &str) -> Result<String, String> {
    let range = address_range::parse(text);
    range.map(|range| range.trunc().to_string()).ok_or_else(|| format!("{} is not a CIDR range", quoted(text)))
}

/// A CORS origin: `*`, or a scheme and an authority whose first label may be `*`.
pub(super) fn origin(text: &str) -> Result<String, String> {
    let is_authority = |rest: &str| {
        let rest = rest.trim_prefix("*.");
        !rest.contains(['*', '@']) && rest.parse::<http::uri::Authority>().is_ok()
    };
    if text == "*" || text.split_once("://").is_some_and(|(scheme, rest)| !scheme.is_empty() && is_authority(rest)) {
        Ok(text.to_ascii_lowercase())
    } else {
        Err(format!("{} is not an origin such as https://example.com", quoted(text)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_value_may_be_outside_ascii_but_holds_no_line_break() {
        assert_eq!(header_value("Köln").as_deref(), Ok("Köln"));
        assert!(header_value("a\r\nSet-Cookie: b").is_err());
    }
}

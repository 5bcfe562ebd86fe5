//! Rewrites a proxied server's absolute links, in `Location` and in HTML, so that they lead through the proxy.
//!
//! A page is rewritten as it streams, and only the tag that is being read is held.

use std::{future::ready, ops::Range};

use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{HeaderValue, StatusCode, header};

/// A longer tag is passed on as it is.
const TAG_BYTES_MAX: usize = 16 * 1024;
/// The attributes that hold one URL.
const URL_ATTRIBUTES: [&str; 15] = [
    "action",
    "background",
    "cite",
    "classid",
    "codebase",
    "data",
    "formaction",
    "href",
    "icon",
    "longdesc",
    "manifest",
    "poster",
    "profile",
    "src",
    "usemap",
];
/// How the elements end whose content is not markup.
const RAW_TEXT_ENDS: [&str; 4] = ["</script", "</style", "</textarea", "</title"];
const COMMENT_END: &str = "-->";

/// Where the server is behind the proxy.
pub(super) struct Links {
    /// The path up to and including `proxy`.
    pub(super) prefix: String,
    /// The `Host` that the server was asked under.
    pub(super) authority: String,
}

impl Links {
    pub(super) fn rewrite(self, mut response: Response) -> Response {
        let is_whole = response.status() != StatusCode::PARTIAL_CONTENT && !response.status().is_informational();
        let headers = response.headers_mut();
        let location = headers.get(header::LOCATION).and_then(|url| self.url(url.as_bytes()));
        if let Some(location) = location.and_then(|url| HeaderValue::from_bytes(&url).ok()) {
            headers.insert(header::LOCATION, location);
        }
        let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let is_html = content_type.split(';').next().is_some_and(|it| it.trim().eq_ignore_ascii_case("text/html"));
        if !is_html || !is_whole || headers.contains_key(header::CONTENT_ENCODING) {
            return response;
        }
        headers.remove(header::CONTENT_LENGTH);
        let mut page = Page { links: self, state: State::Text, tag: Vec::new() };
        response.map(|body| {
            let pieces = body.into_data_stream().map(Some).chain(stream::once(ready(None)));
            Body::from_stream(pieces.map(move |piece| match piece {
                Some(piece) => piece.map(|bytes| Bytes::from(page.read(&bytes))),
                None => Ok(Bytes::from(std::mem::take(&mut page.tag))),
            }))
        })
    }

    /// `None` for a URL that is relative, on another host, or leads through the proxy already.
    fn url(&self, url: &[u8]) -> Option<Vec<u8>> {
        let schemes = ["http://", "https://", "//"].into_iter();
        let mut absolute = schemes.filter_map(|scheme| url.strip_prefix(scheme.as_bytes()));
        let path = absolute.next().map_or(Some(url), |rest| rest.strip_prefix(self.authority.as_bytes()))?;
        (path.starts_with(b"/") && !path.starts_with(self.prefix.as_bytes()))
            .then(|| [self.prefix.as_bytes(), path].concat())
    }
}

#[derive(Clone, Copy)]
enum State {
    Text,
    /// With the quote that is open, and whether a value may begin.
    Tag {
        quote: Option<u8>,
        after_equals: bool,
    },
    /// In a comment or raw text, of whose end so many bytes have been seen.
    Until {
        end: &'static str,
        seen: usize,
    },
}

struct Page {
    links: Links,
    state: State,
    tag: Vec<u8>,
}

impl Page {
    fn read(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(bytes.len());
        for byte in bytes {
            self.state = self.step(*byte, &mut out);
        }
        out
    }

    fn step(&mut self, byte: u8, out: &mut Vec<u8>) -> State {
        match self.state {
            State::Text if byte == b'<' => {
                self.tag.push(byte);
                State::Tag { quote: None, after_equals: false }
            }
            State::Text => {
                out.push(byte);
                State::Text
            }
            State::Until { end, seen } => {
                out.push(byte);
                let seen = match byte.to_ascii_lowercase() {
                    next if next == end.as_bytes()[seen] => seen + 1,
                    b'-' if end == COMMENT_END => seen,
                    other => usize::from(other == end.as_bytes()[0]),
                };
                if seen == end.len() { State::Text } else { State::Until { end, seen } }
            }
            State::Tag { quote, after_equals } => {
                let is_text = self.tag.len() == 1 && !byte.is_ascii_alphabetic() && byte != b'!';
                if is_text || self.tag.len() >= TAG_BYTES_MAX {
                    out.append(&mut self.tag);
                    self.state = State::Text;
                    return self.step(byte, out);
                }
                self.tag.push(byte);
                if self.tag == b"<!--" {
                    out.append(&mut self.tag);
                    return State::Until { end: COMMENT_END, seen: 0 };
                }
                let quote = match (quote, byte) {
                    (None, b'>') => return self.close(out),
                    (None, b'"' | b'\'') if after_equals => Some(byte),
                    (open, _) => open.filter(|open| *open != byte),
                };
                State::Tag { quote, after_equals: byte == b'=' || (after_equals && byte.is_ascii_whitespace()) }
            }
        }
    }

    /// Writes the complete tag with its links rewritten.
    fn close(&mut self, out: &mut Vec<u8>) -> State {
        let tag = std::mem::take(&mut self.tag);
        let name = 1..skip(&tag, 1, |byte| !byte.is_ascii_whitespace() && !b"/>".contains(&byte));
        let (mut at, mut written) = (name.end, 0);
        while let Some((attribute, value, next)) = attribute(&tag, at) {
            let holds_url = URL_ATTRIBUTES.iter().any(|known| known.as_bytes().eq_ignore_ascii_case(attribute));
            if holds_url && let Some(url) = self.links.url(&tag[value.clone()]) {
                out.extend_from_slice(&tag[written..value.start]);
                out.extend_from_slice(&url);
                written = value.end;
            }
            at = next;
        }
        out.extend_from_slice(&tag[written..]);
        let end = RAW_TEXT_ENDS.into_iter().find(|end| end.as_bytes()[2..].eq_ignore_ascii_case(&tag[name.clone()]));
        end.map_or(State::Text, |end| State::Until { end, seen: 0 })
    }
}

/// The next attribute's name, the place of its value, and where it ends.
fn attribute(tag: &[u8], from: usize) -> Option<(&[u8], Range<usize>, usize)> {
    let is_space = |byte: u8| byte.is_ascii_whitespace();
    let start = skip(tag, from, |byte| is_space(byte) || byte == b'/');
    tag.get(start).filter(|byte| **byte != b'>')?;
    let end = skip(tag, start + 1, |byte| !is_space(byte) && !b"=/>".contains(&byte));
    let equals = skip(tag, end, is_space);
    if tag.get(equals) != Some(&b'=') {
        return Some((&tag[start..end], end..end, end));
    }
    let first = skip(tag, equals + 1, is_space);
    let (value, closing) = match *tag.get(first)? {
        quote @ (b'"' | b'\'') => (first + 1..skip(tag, first + 1, |byte| byte != quote), 1),
        _ => (first..skip(tag, first, |byte| !is_space(byte) && byte != b'>'), 0),
    };
    let next = value.end + closing;
    Some((&tag[start..end], value, next))
}

/// The first place from `from` on whose byte does not match.
fn skip(tag: &[u8], from: usize, matches: impl Fn(u8) -> bool) -> usize {
    from + tag.iter().skip(from).take_while(|byte| matches(**byte)).count()
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    fn links() -> Links {
        Links { prefix: "/P".to_owned(), authority: "web:80".to_owned() }
    }

    async fn proxied(content_type: &str, page: &str, piece: usize) -> String {
        let pieces = Vec::from_iter(page.as_bytes().chunks(piece).map(|piece| Ok::<_, Infallible>(piece.to_vec())));
        let response = http::Response::builder().header(header::CONTENT_TYPE, content_type);
        let response = links().rewrite(response.body(Body::from_stream(stream::iter(pieces))).unwrap());
        String::from_utf8(axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap().to_vec()).unwrap()
    }

    #[tokio::test]
    async fn absolute_links_lead_through_the_proxy_however_the_page_is_cut() {
        let long = format!("<img alt='{}' src=/a>", "x".repeat(TAG_BYTES_MAX));
        // `@` marks where the prefix belongs.
        for marked in [
            r#"<a href="@/rewriteme">test</a>"#,
            r#"<IMG alt="a > b" SRC = '@/a?b=c' hidden><form action=@/ method=post/>"#,
            r#"<a href="a/b" title="/c"><a href="//other/d"><a href="/P/e"><a href>1 << 2<a href=@/é>"#,
            r#"<!doctype html><!-- <a href="/a"> ---><script src="@/s">"<a href='/b'>"</SCRIPT><link href="@/c">"#,
            r#"<a ="x "=' href="/a"><a href="/unfinished"#,
            long.as_str(),
        ] {
            let page = marked.replace('@', "");
            for piece in [1, 7, usize::MAX] {
                assert_eq!(proxied("text/html; charset=utf-8", &page, piece).await, marked.replace('@', "/P"));
            }
            assert_eq!(proxied("text/plain", &page, 7).await, page);
        }
    }

    #[test]
    fn a_redirect_to_the_same_server_leads_through_the_proxy() {
        for (location, expected) in [
            ("/login?next=/", "/P/login?next=/"),
            ("http://web:80/login", "/P/login"),
            ("http://web:8080/login", "http://web:8080/login"),
            ("login", "login"),
        ] {
            let response = http::Response::builder().header(header::LOCATION, location).body(Body::empty()).unwrap();
            assert_eq!(links().rewrite(response).headers()[header::LOCATION], expected);
        }
    }
}

//! What the Ingress proxy reads itself: paths, the values of headers, the PROXY protocol and htpasswd files.

#[path = "../../../ingress/src/proxy/headers.rs"]
mod headers;
#[path = "../../../ingress/src/proxy/origin.rs"]
mod origin;
#[path = "../../../ingress/src/passwords.rs"]
mod passwords;
#[path = "../../../ingress/src/proxy/path.rs"]
mod path;

mod exchange {
    #[derive(Debug)]
    pub(super) struct Refusal(pub(super) http::StatusCode, pub(super) &'static str);
}

pub(crate) struct HeaderChanges {
    remove: Vec<String>,
    set: Vec<(String, String)>,
    add: Vec<(String, String)>,
}

use std::net::IpAddr;

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use origin::Origin;
use passwords::Hash;

use crate::input::{Parser, parts, ready, seeds, text};

pub(crate) const PATHS: Parser = Parser {
    check: has_one_normal_form,
    seeds: || seeds(&["/", "//a/./b/../c/", "/%61/%2e%2E/%2f%252e", "/café;a=%2F/..;/b", "/\\a%5Cb/.c"]),
};

pub(crate) const HEADERS: Parser = Parser {
    check: passes_on_only_clean_headers,
    seeds: || {
        seeds(&[
            "host:a:8443\nx-forwarded-for:192.0.2.1, [2001:db8::1]:80,10.0.0.2\nx-forwarded-proto:https\nx_real_ip:a",
            "connection:upgrade, a\nupgrade:websocket\na:b\nte:trailers\ncookie:a=b\ncookie:c=d\nforwarded:for=a",
            "content-length:3, 3\ncontent-length:3\nmax-forwards:1\nexpect:100-continue\nproxy:a\nkeep-alive:1",
            "transfer-encoding:chunked\ncontent-length:3\nconnection:upgrade\nupgrade:h2c\nx-forwarded_host:a",
        ])
    },
};

pub(crate) const PROTOCOL: Parser = Parser {
    check: reads_the_header_and_no_more,
    seeds: || {
        let binary = |rest: &[u8]| [b"\r\n\r\n\0\r\nQUIT\n", rest, &[1; 40]].concat();
        let lines = ["PROXY TCP4 192.0.2.1 192.0.2.2 1 80\r\nGET", "PROXY TCP6 ::2 ::3 1 80\r\n", "PROXY UNKNOWN\r\n"];
        [seeds(&lines), vec![binary(b"\x21\x11\0\x0c"), binary(b"\x21\x21\0\x27"), binary(b"\x20\0\0\0")]].concat()
    },
};

pub(crate) const HTPASSWD: Parser = Parser {
    check: admits_no_wrong_password,
    seeds: || {
        seeds(&[
            "# users\na:$apr1$Ab3/x.Yz$kBSIakp1MTFDqSj1D9OBe.:comment\r\nb:{PLAIN}word",
            "a:$5$rounds=3$s$vTPmvnYMvNVRsqGaxzAVIhAGP9kG0vFphiYAtNf2fsC\nb:{SSHA}hN5uxFJUEWCPg56kk42tnVCdJ61zYWx0",
            "a:$2y$04$abcdefghijklmnopqrstuu/LVz6MZlItEy42I2juLihZ66HnQx/cy",
        ])
    },
};

fn has_one_normal_form(input: &[u8]) -> Option<()> {
    let sent = text(input)?;
    let normal = path::normalize(sent)?;
    assert!(normal.starts_with('/') && !normal.contains("//") && normal.bytes().all(|byte| byte.is_ascii_graphic()));
    assert!(normal.split('/').all(|segment| segment != "." && segment != ".."), "{normal}");
    assert!(!normal.contains("%2E") && !normal.contains("%2e") && !normal.contains("%00"), "{normal}");
    assert_eq!(path::normalize(&normal).as_ref(), Some(&normal));
    assert_eq!(path::literal(&normal), normal, "a route with this path matches it");
    if let Some(strict) = path::strict(sent) {
        assert!(strict.split('/').all(|segment| segment != ".."), "{strict}");
        assert_eq!(path::normalize(&strict).as_ref(), Some(&normal));
    }
    assert!(path::after_host(sent, &normal).is_none_or(|rest| rest.starts_with('/')));
    for reading in path::lenient_readings(sent, &normal) {
        assert!(reading.starts_with('/') && !reading.contains(['\\', ';']) && !reading.contains("//"), "{reading}");
    }
    Some(())
}

fn passes_on_only_clean_headers(input: &[u8]) -> Option<()> {
    let mut sent = HeaderMap::new();
    for [name, value] in input.split(|byte| *byte == b'\n').map(|line| parts(line, b':')) {
        sent.try_append(HeaderName::from_bytes(name).ok()?, HeaderValue::from_bytes(value).ok()?).ok()?;
    }
    assert!(headers::upgrade(&sent).is_none_or(|protocol| !protocol.as_bytes().eq_ignore_ascii_case(b"h2c")));
    let (mut request, mut trailers, mut response) = (sent.clone(), sent.clone(), sent.clone());
    headers::clean_request(&mut request).clean_request_trailers(&mut trailers);
    for name in request.keys().chain(trailers.keys()) {
        let is_for_one_hop = ["connection", "transfer-encoding", "upgrade", "keep-alive"].contains(&name.as_str());
        let spelling = name.as_str().replace('_', "-");
        let is_ours = spelling.starts_with("x-forwarded-") || ["x-real-ip", "forwarded", "proxy"].contains(&&*spelling);
        assert!(!is_for_one_hop && !is_ours, "{name} reaches the backend");
    }
    assert!(request.get_all("cookie").iter().count() <= 1 && !trailers.contains_key("content-length"));
    headers::clean_response(&mut response, StatusCode::OK);
    let lengths = Vec::from_iter(response.get_all("content-length"));
    assert!(lengths.len() <= usize::from(!sent.contains_key("transfer-encoding")));
    assert!(lengths.iter().all(|length| !length.is_empty() && length.as_bytes().iter().all(u8::is_ascii_digit)));
    headers::count_hop(&mut request);
    believes_only_trusted_proxies(&sent)
}

fn believes_only_trusted_proxies(sent: &HeaderMap) -> Option<()> {
    let trusted = ["10.0.0.0/8".parse().expect("a range")];
    let client_of = |peer: [u8; 4], appended: Option<&'static str>| {
        let (mut request, ()) = http::Request::new(()).into_parts();
        request.headers = sent.clone();
        if let Some(address) = appended {
            request.headers.append("x-forwarded-for", HeaderValue::from_static(address));
        }
        Origin::new(peer.into(), 80, false).of_request(&request, &trusted).ok().map(|origin| origin.address)
    };
    let stranger = Some(IpAddr::from([192, 0, 2, 9]));
    assert_eq!(client_of([192, 0, 2, 9], None), stranger, "a client has named its own address");
    assert_eq!(client_of([10, 0, 0, 1], Some("192.0.2.9")), stranger, "a client has done so through a proxy");
    client_of([10, 0, 0, 1], None).map(drop)
}

fn reads_the_header_and_no_more(input: &[u8]) -> Option<()> {
    let read = |mut rest: &[u8]| ready(origin::read_proxy_header(&mut rest)).ok().map(|client| (client, rest.len()));
    let (client, left) = read(input)?;
    let header = &input[..input.len() - left];
    assert_eq!(read(header), Some((client, 0)));
    assert_eq!(read(&header[..header.len() - 1]), None);
    if header.starts_with(b"PROXY") {
        assert!(header.len() <= 107 && header.iter().position(|byte| *byte == b'\n') == Some(header.len() - 1));
    } else {
        assert_eq!(header.len(), 16 + usize::from(u16::from_be_bytes([header[14], header[15]])));
    }
    Some(())
}

fn admits_no_wrong_password(input: &[u8]) -> Option<()> {
    for (name, hash) in passwords::users(text(input)?) {
        assert!(!name.contains([':', '\n']) && !name.starts_with('#'));
        match Hash::parse(hash).ok()? {
            // These are slow on purpose.
            Hash::Bcrypt(_) | Hash::Md5 { .. } => {}
            Hash::Sha2 { rounds: rounds @ 9.., .. } => assert!(rounds <= 100_000),
            hash => assert!(!hash.verifies(b"no line has\nthis password")),
        }
    }
    Some(())
}

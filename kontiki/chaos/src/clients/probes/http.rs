//! One GET request of a check, on a connection of its own.

use std::{
    collections::BTreeMap,
    net::{SocketAddr, ToSocketAddrs as _},
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow};
use client_base::http1::{self, HeaderCase};
use http::{HeaderMap, HeaderName, HeaderValue, Uri, header};
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use tokio::net::TcpStream;

/// A body is read only so far.
const BODY_BYTES_MAX: u64 = 512 << 10;

/// A request that is ready to be sent.
pub(super) struct Request {
    /// The host and port to connect to.
    authority: String,
    /// The path with the query.
    target: String,
    headers: HeaderMap,
}

impl Request {
    /// Refuses a URL or a header that cannot be sent.
    pub(super) fn new(url: &str, given: &BTreeMap<String, String>) -> Result<Self> {
        let malformed = "http: write a URL like http://web:8080/path, and a space as %20";
        let uri: Uri = url.parse().ok().context(malformed)?;
        let host = uri.authority().context(malformed)?.as_str();
        let has_port = uri.host() != Some(host);
        let authority = if has_port { host.to_owned() } else { format!("{host}:80") };
        let target = uri.query().map_or_else(|| uri.path().to_owned(), |query| format!("{}?{query}", uri.path()));

        let mut headers = HeaderMap::new();
        headers.insert(header::HOST, HeaderValue::from_str(host)?);
        headers.insert(header::USER_AGENT, HeaderValue::from_static("kontiki-chaos"));
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        for (name, value) in given {
            let parsed = HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
            let (name, value) = parsed
                .with_context(|| format!("headers: {name:?} needs a name without spaces, and a value of one line"))?;
            headers.insert(name, value);
        }
        Ok(Self { authority, target, headers })
    }

    /// Returns the response's status. The timeout is for connecting and reading together.
    ///
    /// All of it happens on the calling thread, whose namespaces decide which network and which resolver are used.
    pub(super) fn send(self, timeout: Duration) -> Result<u16> {
        let authority = &self.authority;
        let address = authority.to_socket_addrs().with_context(|| format!("cannot resolve {authority}"))?.next();
        let address = address.with_context(|| format!("{authority} has no address"))?;

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let status = runtime.block_on(async { tokio::time::timeout(timeout, self.exchange(address)).await });
        status.map_err(|_| anyhow!("no response within {timeout:?}"))?
    }

    /// Waits for the body that `Content-Length` announces. Any other body may be a stream without an end.
    async fn exchange(self, address: SocketAddr) -> Result<u16> {
        let stream = TcpStream::connect(address).await.with_context(|| format!("cannot connect to {address}"))?;
        let (mut sender, connection) = http1::open(stream, HeaderCase::Title).await?;
        tokio::spawn(connection);

        let mut request = http::Request::get(self.target).body(String::new())?;
        *request.headers_mut() = self.headers;
        let (head, mut body) = sender.send_request(request).await.context("no response")?.into_parts();

        let wanted = body.size_hint().exact().unwrap_or(0).min(BODY_BYTES_MAX);
        let mut received = 0;
        while received < wanted {
            let frame = body.frame().await.and_then(Result::ok);
            let frame = frame.with_context(|| format!("the body was cut off after {received} bytes"))?;
            received += frame.data_ref().map_or(0, |data| data.len() as u64);
        }
        Ok(head.status.as_u16())
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read as _, Write as _},
        net::TcpListener,
    };

    use super::*;

    #[test]
    fn only_a_whole_response_counts() {
        for (response, status) in [
            ("HTTP/1.1 200 OK\r\n\r\n", Some(200)),
            ("HTTP/1.1 503\r\n\r\n", Some(503)),
            ("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok", Some(200)),
            ("HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nok", None),
            ("HTTP/1.1 204 No Content\r\nContent-Length: 3\r\n\r\n", Some(204)),
            ("", None),
            ("SSH-2.0\r\n", None),
        ] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let request =
                Request::new(&format!("http://{}", listener.local_addr().unwrap()), &BTreeMap::new()).unwrap();
            let server = std::thread::spawn(move || {
                let (mut stream, _) = listener.accept().unwrap();
                assert!(stream.read(&mut [0; 256]).unwrap() > 0);
                stream.write_all(response.as_bytes()).unwrap();
            });
            assert_eq!(request.send(Duration::from_secs(60)).ok(), status, "{response}");
            server.join().unwrap();
        }
    }

    #[test]
    fn a_header_replaces_the_default_and_cannot_add_a_line() {
        let request = |url, name: &str, value: &str| Request::new(url, &[(name.to_owned(), value.to_owned())].into());
        let sent = request("http://[::1]/a?b", "host", "shop.test").unwrap();
        assert_eq!(sent.authority, "[::1]:80");
        assert_eq!(sent.target, "/a?b");
        assert_eq!(Vec::from_iter(sent.headers.get_all("Host")), ["shop.test"]);
        assert_eq!(request("http://a?b", "a", "b").unwrap().target, "/?b");

        for (url, name, value) in
            [("http://a", "a", "b\r\nc: d"), ("http://a", "a b", "c"), ("http://a/\r\n", "a", "b")]
        {
            assert!(request(url, name, value).is_err(), "{url} {name} {value}");
        }
    }
}

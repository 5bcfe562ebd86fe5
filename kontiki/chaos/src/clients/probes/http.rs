//! One GET request of a check, on a connection of its own.

use std::{
    collections::BTreeMap,
    io::{self, BufRead, BufReader, Read, Write as _},
    net::{TcpStream, ToSocketAddrs as _},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use http::{HeaderName, HeaderValue};

/// A response is read only so far.
const RESPONSE_BYTES_MAX: u64 = 1 << 20;

/// A request that is ready to be sent.
pub(super) struct Request {
    /// The host and port to connect to.
    authority: String,
    text: String,
}

impl Request {
    /// Refuses a URL or a header that would not stay on its line.
    pub(super) fn new(url: &str, headers: &BTreeMap<String, String>) -> Result<Self> {
        ensure!(!url.contains(|it: char| it.is_whitespace() || it.is_control()), "http: write a space as %20");
        let rest = url.trim_start_matches("http://");
        let (host, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let path = path.trim_prefix('/');
        let has_port = host.rsplit(']').next().is_some_and(|end| end.contains(':'));
        let authority = if has_port { host.to_owned() } else { format!("{host}:80") };

        let mut text = format!("GET /{path} HTTP/1.1\r\n");
        for (name, value) in [("Host", host), ("User-Agent", "kontiki-chaos"), ("Connection", "close")] {
            if !headers.keys().any(|given| given.eq_ignore_ascii_case(name)) {
                text += &format!("{name}: {value}\r\n");
            }
        }
        for (name, value) in headers {
            let is_valid = HeaderName::try_from(name).is_ok() && HeaderValue::from_bytes(value.as_bytes()).is_ok();
            ensure!(is_valid, "headers: {name:?} needs a name without spaces, and a value of one line");
            text += &format!("{name}: {value}\r\n");
        }
        Ok(Self { authority, text: text + "\r\n" })
    }

    /// Returns the response's status. The timeout is for connecting and reading together.
    pub(super) fn send(&self, timeout: Duration) -> Result<u16> {
        let authority = &self.authority;
        let address = authority.to_socket_addrs().with_context(|| format!("cannot resolve {authority}"))?.next();
        let address = address.with_context(|| format!("{authority} has no address"))?;

        let began = Instant::now();
        let mut stream =
            TcpStream::connect_timeout(&address, timeout).with_context(|| format!("cannot connect to {address}"))?;
        stream.set_write_timeout(Some(timeout))?;
        stream.write_all(self.text.as_bytes())?;

        let timed = Timed { stream, deadline: began + timeout };
        let status = read_response(BufReader::new(timed.take(RESPONSE_BYTES_MAX)));
        status.map_err(|why| match why.downcast_ref().map(io::Error::kind) {
            Some(io::ErrorKind::WouldBlock) => anyhow!("no response within {timeout:?}"),
            Some(_) => why.context("no response"),
            None => why,
        })
    }
}

/// A connection whose reads end at a deadline.
struct Timed {
    stream: TcpStream,
    deadline: Instant,
}

impl Read for Timed {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let rest = self.deadline.checked_duration_since(Instant::now()).filter(|rest| !rest.is_zero());
        self.stream.set_read_timeout(Some(rest.ok_or(io::ErrorKind::WouldBlock)?))?;
        self.stream.read(buffer)
    }
}

/// Returns the status, once the body that `Content-Length` announces has come. Any other body may be a stream without an end.
fn read_response(mut response: impl BufRead) -> Result<u16> {
    let mut lines = response.by_ref().split(b'\n').map(|line| line.map(|it| String::from_utf8_lossy(&it).into_owned()));
    let line = lines.next().context("the connection was closed without a response")??;
    let status = line.split_whitespace().nth(1).and_then(|status| status.parse().ok());
    let status = status.with_context(|| format!("not an HTTP response: {:.64}", line.trim_end()))?;

    let mut length: u64 = 0;
    for header in lines {
        let header = header?;
        let Some((name, value)) = header.split_once(':') else { break };
        if name.eq_ignore_ascii_case("content-length") && !matches!(status, 204 | 304) {
            length = value.trim().parse().unwrap_or(0);
        }
    }

    let wanted = length.min(RESPONSE_BYTES_MAX / 2);
    let received = io::copy(&mut response.take(wanted), &mut io::sink())?;
    ensure!(received == wanted, "the body was cut off after {received} of {length} bytes");
    Ok(status)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn only_a_whole_response_counts() {
        for (response, status) in [
            ("HTTP/1.1 200 OK\r\n\r\n", Some(200)),
            ("HTTP/1.1 503\r\n\r\n", Some(503)),
            ("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok", Some(200)),
            ("HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nok", None),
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
        assert!(sent.text.starts_with("GET /a?b ") && sent.text.ends_with("\r\nhost: shop.test\r\n\r\n"));
        assert!(!sent.text.contains("::1"));
        assert!(request("http://a?b", "a", "b").unwrap().text.starts_with("GET /?b "));

        for (url, name, value) in
            [("http://a", "a", "b\r\nc: d"), ("http://a", "a b", "c"), ("http://a/\r\n", "a", "b")]
        {
            assert!(request(url, name, value).is_err(), "{url} {name} {value}");
        }
    }
}

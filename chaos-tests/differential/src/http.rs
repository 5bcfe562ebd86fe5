//! An HTTP/1.1 client that sends a request byte for byte. Usual clients repair or refuse the paths and headers that we test.

use std::{
    borrow::Cow,
    io::{self, BufRead, BufReader, Read as _, Write as _},
    net::{Ipv4Addr, TcpStream},
    sync::Arc,
    time::Duration,
};

use rustls::{ClientConfig, ClientConnection, StreamOwned};

/// The longest wait for a response.
const TIMEOUT: Duration = Duration::from_secs(40);

/// A request that is ready to be sent.
pub(crate) struct Request {
    pub(crate) bytes: Vec<u8>,
    pub(crate) is_head: bool,
    /// For a request that may be a watch: the silence after which its response counts as complete.
    pub(crate) silence: Option<Duration>,
}

#[derive(Debug, Default)]
pub(crate) struct Response {
    /// The status code, or 0 if the server closed the connection instead of responding.
    pub(crate) code: u16,
    pub(crate) body: Vec<u8>,
}

impl Response {
    pub(crate) fn is_success(&self) -> bool {
        matches!(self.code, 101 | 200..=299)
    }

    /// Kubernetes returns the invalid UTF-8 that a client has put into managed fields.
    pub(crate) fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.body)
    }

    /// The body as JSON, or null.
    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.text()).unwrap_or_default()
    }
}

type Stream = BufReader<StreamOwned<ClientConnection, TcpStream>>;

/// One identity's connection to one server on the loopback interface.
pub(crate) struct Client {
    port: u16,
    tls: Arc<ClientConfig>,
    stream: Option<Stream>,
}

#[derive(Default)]
struct Head {
    code: u16,
    length: Option<usize>,
    is_chunked: bool,
    closes: bool,
}

impl Client {
    pub(crate) fn new(port: u16, tls: Arc<ClientConfig>) -> Self {
        Self { port, tls, stream: None }
    }

    pub(crate) fn send(&mut self, request: &Request) -> Response {
        // The server may have closed an idle connection meanwhile.
        if let Some(stream) = self.stream.take()
            && let Ok(response) = self.exchange(stream, request)
        {
            return response;
        }
        self.connect().and_then(|stream| self.exchange(stream, request)).unwrap_or_default()
    }

    /// Sends the request for a watch, and hands over each line of the response until that ends.
    pub(crate) fn watch(&self, request: &Request, mut on_line: impl FnMut(&[u8])) -> io::Result<()> {
        let mut stream = self.connect()?;
        stream.get_mut().write_all(&request.bytes)?;
        stream.get_mut().flush()?;
        if read_head(&mut stream)?.code != 200 {
            return Err(io::Error::other("the watch was refused"));
        }
        stream.get_ref().sock.set_read_timeout(None)?;

        let mut unread = Vec::new();
        while read_chunk(&mut stream, &mut unread)? {
            let complete = unread.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
            unread[..complete].split_inclusive(|byte| *byte == b'\n').for_each(&mut on_line);
            unread.drain(..complete);
        }
        Ok(())
    }

    fn connect(&self) -> io::Result<Stream> {
        let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(TIMEOUT))?;

        let session = ClientConnection::new(self.tls.clone(), Ipv4Addr::LOCALHOST.into()).map_err(io::Error::other)?;
        Ok(BufReader::new(StreamOwned::new(session, socket)))
    }

    /// Keeps the connection if it can carry another request.
    fn exchange(&mut self, mut stream: Stream, request: &Request) -> io::Result<Response> {
        stream.get_mut().write_all(&request.bytes)?;
        stream.get_mut().flush()?;
        let head = read_head(&mut stream)?;

        let mut body = Vec::new();
        let is_reusable = if request.is_head || matches!(head.code, 101 | 204 | 304) {
            // The handler of a watch or a stream goes on after the head.
            head.code != 101 && request.silence.is_none()
        } else if head.is_chunked {
            stream.get_ref().sock.set_read_timeout(request.silence.or(Some(TIMEOUT)))?;
            let is_complete = read_chunks(&mut stream, &mut body).is_ok();
            stream.get_ref().sock.set_read_timeout(Some(TIMEOUT))?;
            is_complete
        } else if let Some(length) = head.length {
            body.resize(length, 0);
            stream.read_exact(&mut body)?;
            true
        } else {
            // Such a body ends with the connection, which need not be closed in order.
            drop(stream.read_to_end(&mut body));
            false
        };

        if is_reusable && !head.closes {
            self.stream = Some(stream);
        }
        Ok(Response { code: head.code, body })
    }
}

fn read_line(stream: &mut impl BufRead) -> io::Result<String> {
    let mut line = Vec::new();
    if stream.read_until(b'\n', &mut line)? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(String::from_utf8_lossy(line.trim_ascii_end()).to_ascii_lowercase())
}

fn read_head(stream: &mut Stream) -> io::Result<Head> {
    let status_line = read_line(stream)?;
    let code = status_line.split(' ').nth(1).unwrap_or_default().parse().map_err(io::Error::other)?;

    Ok(Head { code, ..read_headers(stream)? })
}

/// Reads a request as a server does, and returns its body.
pub(crate) fn read_request(stream: &mut impl BufRead) -> io::Result<Vec<u8>> {
    read_line(stream)?;
    let head = read_headers(stream)?;

    let mut body = vec![0; head.length.unwrap_or_default()];
    stream.read_exact(&mut body)?;
    if head.is_chunked {
        read_chunks(stream, &mut body)?;
    }
    Ok(body)
}

fn read_headers(stream: &mut impl BufRead) -> io::Result<Head> {
    let mut head = Head::default();
    loop {
        let line = read_line(stream)?;
        let Some((name, value)) = line.split_once(':') else { return Ok(head) };
        match (name, value.trim()) {
            ("content-length", length) => head.length = Some(length.parse().map_err(io::Error::other)?),
            ("transfer-encoding", "chunked") => head.is_chunked = true,
            ("connection", "close") => head.closes = true,
            _ => {}
        }
    }
}

fn read_chunks(stream: &mut impl BufRead, body: &mut Vec<u8>) -> io::Result<()> {
    while read_chunk(stream, body)? {}
    Ok(())
}

/// Returns whether more chunks follow.
fn read_chunk(stream: &mut impl BufRead, body: &mut Vec<u8>) -> io::Result<bool> {
    let size = u64::from_str_radix(&read_line(stream)?, 16).map_err(io::Error::other)?;
    stream.by_ref().take(size).read_to_end(body)?;
    read_line(stream)?;
    Ok(size > 0)
}

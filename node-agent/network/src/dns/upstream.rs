//! Forwards queries for external names to the node's resolvers.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::Instant;

/// How long one server may take before the next is asked, or the same one again: datagrams get lost. A late
/// response still counts.
const TRY: Duration = Duration::from_millis(1200);
/// How long all may take together. Clients ask again after five seconds.
const TIMEOUT: Duration = Duration::from_millis(4500);
/// As the C library does, no more are asked.
const SERVERS_MAX: usize = 3;
/// Nobody sends longer datagrams.
const DATAGRAM_MAX: usize = 4096;

/// How a question came, and is passed on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    Udp,
    Tcp,
}

/// Where the node's own file is, and at which port its servers listen.
pub(super) struct Upstream {
    file: PathBuf,
    port: u16,
    /// Who answered last is asked first.
    last: Mutex<Option<IpAddr>>,
}

impl Upstream {
    pub(super) fn new(file: PathBuf, port: u16) -> Self {
        Self { file, port, last: Mutex::default() }
    }

    /// The answer of the first server that gives one, as it is. `own` leads back here, whatever the file says.
    pub(super) async fn ask(&self, question: &[u8], transport: Transport, own: &[IpAddr]) -> io::Result<Vec<u8>> {
        // The file is small, and may change at any time.
        let file = tokio::fs::read_to_string(&self.file).await?;
        let mut servers: Vec<IpAddr> = servers(&file).filter(|server| !own.contains(server)).collect();
        let last = *self.last.lock();
        servers.sort_by_key(|server| Some(*server) != last);
        let mut why = io::Error::new(io::ErrorKind::NotFound, "the node has no resolver");
        let end = Instant::now() + TIMEOUT;
        let mut servers = VecDeque::from(servers);
        let ask = async |server| {
            let address = SocketAddr::new(server, self.port);
            match transport {
                Transport::Udp => (server, by_udp(address, question).await),
                Transport::Tcp => (server, by_tcp(address, question).await),
            }
        };
        let mut asked = FuturesUnordered::new();
        while let Some(server) = servers.pop_front().filter(|_| Instant::now() < end) {
            servers.push_back(server);
            asked.push(ask(server));
            match tokio::time::timeout_at(end.min(Instant::now() + TRY), asked.next()).await {
                Ok(Some((server, Ok(answer)))) => {
                    *self.last.lock() = Some(server);
                    return Ok(answer);
                }
                Ok(Some((failed, Err(error)))) => {
                    why = error;
                    servers.retain(|server| *server != failed);
                }
                Ok(None) => break,
                Err(late) => why = late.into(),
            }
        }
        Err(why)
    }
}

fn servers(file: &str) -> impl Iterator<Item = IpAddr> {
    let server = |line: &str| {
        let mut words = line.split_whitespace();
        (words.next()? == "nameserver").then(|| words.next()?.parse().ok())?
    };
    file.lines().filter_map(server).take(SERVERS_MAX)
}

async fn by_udp(server: SocketAddr, question: &[u8]) -> io::Result<Vec<u8>> {
    let any = if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    // A socket of its own, and a port that nobody can guess; the kernel drops what comes from others.
    let socket = UdpSocket::bind(any).await?;
    socket.connect(server).await?;
    socket.send(question).await?;
    let mut answer = vec![0; DATAGRAM_MAX];
    loop {
        let length = socket.recv(&mut answer).await?;
        if length >= 2 && answer.first_chunk::<2>() == question.first_chunk() {
            answer.truncate(length);
            return Ok(answer);
        }
    }
}

async fn by_tcp(server: SocketAddr, question: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    let length = u16::try_from(question.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), question].concat()).await?;
    let length = stream.read_u16().await?;
    let mut answer = vec![0; usize::from(length)];
    stream.read_exact(&mut answer).await?;
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_response_counts_after_the_query_was_repeated() {
        let (server, file) = (UdpSocket::bind("127.0.0.1:0").await.unwrap(), tempfile::NamedTempFile::new().unwrap());
        std::fs::write(&file, "nameserver 127.0.0.1\n").unwrap();
        let upstream = Upstream::new(file.path().to_owned(), server.local_addr().unwrap().port());
        let slow = async {
            let (_, first) = server.recv_from(&mut [0; 16]).await.unwrap();
            server.recv_from(&mut [0; 16]).await.unwrap();
            server.send_to(b"id response", first).await.unwrap();
        };
        let (response, ()) = tokio::join!(upstream.ask(b"id query", Transport::Udp, &[]), slow);
        assert_eq!(response.unwrap(), b"id response");
    }

    #[test]
    fn the_nodes_file_is_read_as_the_c_library_does() {
        let file = "# by hand\nsearch a b\nnameserver 192.0.2.1 # here\n nameserver 192.0.2.2\nnameservers 192.0.2.3\n";
        let found: Vec<IpAddr> = servers(file).collect();
        assert_eq!(found, ["192.0.2.1", "192.0.2.2"].map(|address| address.parse::<IpAddr>().unwrap()));
    }
}

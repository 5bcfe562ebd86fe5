//! Forwards queries for external names to other servers.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::path::PathBuf;
use std::time::Duration;

use corefile::Forward;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::Instant;

use super::metrics;

/// How long one server may take before the next is asked, or the same one again: datagrams get lost. A late
/// response still counts.
const TRY: Duration = Duration::from_millis(1200);
/// How long all may take together. Clients ask again after five seconds.
const TIMEOUT: Duration = Duration::from_millis(4500);
/// As the C library does, no more are asked.
const SERVERS_MAX: usize = 3;
/// The longest datagram that is asked for, or taken from or sent to a client: what passes every link whole.
pub(super) const DATAGRAM_MAX: u16 = 1232;
/// Nobody sends longer datagrams.
const RECEIVED_MAX: usize = 4096;
/// Among the node's resolvers, and with `policy sequential`, a server that has failed gets its place back after this time.
const FAILURE_COUNTS: Duration = Duration::from_secs(10);
/// After SERVFAIL, NOTIMP and REFUSED, the C library asks the next server.
const DECLINING_CODES: [u8; 3] = [2, 4, 5];
/// The failures of so many servers are remembered.
const FAILURES_MAX: usize = 1024;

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
    /// When each server last failed or was slow. It is asked after the others.
    failures: Mutex<HashMap<SocketAddr, Instant>>,
}

impl Upstream {
    pub(super) fn new(file: PathBuf, port: u16) -> Self {
        Self { file, port, failures: Mutex::default() }
    }

    /// The answer of the first server that gives one, as it is. `own` leads back here, whatever the file says.
    pub(super) async fn ask(
        &self,
        question: &[u8],
        transport: Transport,
        forward: &Forward,
        own: &[IpAddr],
    ) -> io::Result<Vec<u8>> {
        let (began, mut all) = (Instant::now(), forward.servers.clone());
        if forward.has_node_resolvers {
            // The file is small, and may change at any time.
            let file = tokio::fs::read_to_string(&self.file).await.unwrap_or_default();
            all.extend(servers(&file, self.port));
        }
        all.retain(|server| server.port() != self.port || !own.contains(&server.ip()));
        let is_ordered = forward.is_sequential || forward.has_node_resolvers;
        let counts = |failure: &Instant| !is_ordered || failure.elapsed() < FAILURE_COUNTS;
        all.sort_by_cached_key(|server| self.failures.lock().get(server).copied().filter(counts));
        let result = self.ask_in_turn(question, if forward.is_tcp { Transport::Tcp } else { transport }, all).await;
        metrics::update(|figures| match &result {
            Ok(_) => {
                figures.upstream_responses += 1;
                figures.upstream_seconds += began.elapsed().as_secs_f64();
            }
            Err(_) => figures.upstream_failures += 1,
        });
        result.inspect_err(|error| tracing::debug!(%error, "no upstream DNS server responds"))
    }

    fn note_failure(&self, server: SocketAddr) {
        let mut failures = self.failures.lock();
        if failures.len() >= FAILURES_MAX {
            failures.clear();
        }
        failures.insert(server, Instant::now());
    }

    async fn ask_in_turn(
        &self,
        question: &[u8],
        transport: Transport,
        servers: Vec<SocketAddr>,
    ) -> io::Result<Vec<u8>> {
        let mut why = io::Error::new(io::ErrorKind::NotFound, "the node has no resolver");
        let end = Instant::now() + TIMEOUT;
        let mut servers = VecDeque::from(servers);
        let ask = async |server| match transport {
            Transport::Udp => (server, by_udp(server, question).await),
            Transport::Tcp => (server, by_tcp(server, question).await),
        };
        let (mut asked, mut declined) = (FuturesUnordered::new(), None);
        while let Some(server) = servers.pop_front().filter(|_| Instant::now() < end) {
            servers.push_back(server);
            asked.push(ask(server));
            match tokio::time::timeout_at(end.min(Instant::now() + TRY), asked.next()).await {
                Ok(Some((server, Ok(answer)))) => {
                    self.failures.lock().remove(&server);
                    if answer.get(3).is_none_or(|flags| !DECLINING_CODES.contains(&(flags & 0xf))) {
                        return Ok(answer);
                    }
                    declined = Some(answer);
                    servers.retain(|other| *other != server);
                }
                Ok(Some((failed, Err(error)))) => {
                    why = error;
                    self.note_failure(failed);
                    servers.retain(|server| *server != failed);
                }
                Ok(None) => break,
                Err(late) => {
                    why = late.into();
                    self.note_failure(server);
                }
            }
        }
        declined.ok_or(why)
    }
}

fn servers(file: &str, port: u16) -> impl Iterator<Item = SocketAddr> {
    let server = move |line: &str| {
        let mut words = line.split_whitespace();
        let word = (words.next()? == "nameserver").then(|| words.next())??;
        let Some((address, scope)) = word.split_once('%') else {
            return Some(SocketAddr::new(word.parse().ok()?, port));
        };
        let scope = nix::net::if_::if_nametoindex(scope).or_else(|_| scope.parse()).ok()?;
        Some(SocketAddrV6::new(address.parse().ok()?, port, 0, scope).into())
    };
    file.lines().filter_map(server).take(SERVERS_MAX)
}

async fn by_udp(server: SocketAddr, question: &[u8]) -> io::Result<Vec<u8>> {
    let any = if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    // A socket of its own, and a port that nobody can guess; the kernel drops what comes from others.
    let socket = UdpSocket::bind(any).await?;
    socket.connect(server).await?;
    socket.send(question).await?;
    let mut answer = vec![0; RECEIVED_MAX];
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
            server.send_to(b"id  response", first).await.unwrap();
        };
        let forward = Forward::to_node_resolvers();
        let (response, ()) = tokio::join!(upstream.ask(b"id query", Transport::Udp, &forward, &[]), slow);
        assert_eq!(response.unwrap(), b"id  response");
    }

    #[tokio::test]
    async fn the_first_server_gets_its_place_back_and_the_second_what_it_declines() {
        let (first, file) = (UdpSocket::bind("127.0.7.1:0").await.unwrap(), tempfile::NamedTempFile::new().unwrap());
        let address = first.local_addr().unwrap();
        let second = UdpSocket::bind(("127.0.7.2", address.port())).await.unwrap();
        std::fs::write(&file, "nameserver 127.0.7.1\nnameserver 127.0.7.2\n").unwrap();
        // A query lists the code of each server, and a response has the server's number and its code.
        for (number, server) in [(1, first), (2, second)] {
            tokio::spawn(async move {
                let mut query = [0; 4];
                while let Ok((_, client)) = server.recv_from(&mut query).await {
                    server.send_to(&[0, 0, number, query[usize::from(number) + 1]], client).await.unwrap();
                }
            });
        }
        let (upstream, forward) = (Upstream::new(file.path().to_owned(), address.port()), Forward::to_node_resolvers());
        let ask = async |[a, b]: [u8; 2]| upstream.ask(&[0, 0, a, b], Transport::Udp, &forward, &[]).await.unwrap();
        upstream.note_failure(address);
        assert_eq!(ask([0, 3]).await[2..], [2, 3]);
        upstream.failures.lock().insert(address, Instant::now() - FAILURE_COUNTS);
        for (codes, response) in
            [([0, 3], [1, 0]), ([2, 0], [2, 0]), ([5, 0], [2, 0]), ([3, 0], [1, 3]), ([5, 2], [2, 2])]
        {
            assert_eq!(ask(codes).await[2..], response, "{codes:?}");
        }
    }

    #[test]
    fn the_nodes_file_is_read_as_the_c_library_does() {
        let file = "# by hand\nsearch a b\nnameserver 192.0.2.1 # here\n nameserver 192.0.2.2\nnameservers 192.0.2.3\n";
        let found = |file| Vec::from_iter(servers(file, 53).map(|server| server.to_string()));
        assert_eq!(found(file), ["192.0.2.1:53", "192.0.2.2:53"]);
        assert_eq!(found("nameserver fe80::1%lo\nnameserver fe80::2%7"), ["[fe80::1%1]:53", "[fe80::2%7]:53"]);
    }
}

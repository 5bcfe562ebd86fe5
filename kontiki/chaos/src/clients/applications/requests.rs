//! Single requests, from this machine or from a pod's network namespace. None is retried.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
};

use anyhow::{Context as _, Result, bail, ensure};
use http::Method;
use kontiki_host::process::Process;
use tokio::{
    net::{TcpSocket, UdpSocket},
    sync::oneshot,
};

use super::manifests::{HOST, VERSION};
use crate::{clients::traffic::exchange, faults::link::enter};

const DNS_HEADER_BYTES: usize = 12;
/// Type A, class IN.
const A_IN: [u8; 4] = [0, 1, 0, 1];

/// The body of a response with status 200.
pub(super) async fn http(socket: TcpSocket, address: IpAddr, method: Method, path: &str) -> Result<String> {
    exchange(socket.connect(SocketAddr::new(address, 80)).await?, method, path, HOST).await
}

/// Asks the web server, and gives the worker whose pod responded.
pub(super) async fn web(socket: TcpSocket, address: IpAddr) -> Result<String> {
    web_at(socket, SocketAddr::new(address, 80)).await
}

/// The same at another port than 80.
pub(super) async fn web_at(socket: TcpSocket, address: SocketAddr) -> Result<String> {
    let body = exchange(socket.connect(address).await?, Method::GET, "/", HOST).await?;
    let field = |name: &str| body.lines().find_map(|line| line.strip_prefix(name));
    let (version, worker) = field("version: ").zip(field("pod: ")).context("an incomplete response")?;
    ensure!(version == VERSION, "the pod on {worker} has the variables {version:?} instead of {VERSION:?}");
    Ok(worker.to_owned())
}

/// Sockets in a pod's network namespace, and the pod's `resolv.conf`.
pub(super) struct Inside {
    pub(super) tcp: TcpSocket,
    pub(super) udp: UdpSocket,
    resolv_conf: String,
}

impl Inside {
    pub(super) async fn of(container: Process) -> Result<Self> {
        Self::with_udp_port(container, 0).await
    }

    /// Opens the sockets, and binds the one for UDP to this port.
    pub(super) async fn with_udp_port(container: Process, port: u16) -> Result<Self> {
        let dir = PathBuf::from(format!("/proc/{}", container.pid()));
        let open = move || -> std::io::Result<_> {
            enter(&dir.join("ns/net"))?;
            let udp = std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))?;
            udp.set_nonblocking(true)?;
            Ok((TcpSocket::new_v4()?, udp, std::fs::read_to_string(dir.join("root/etc/resolv.conf"))?))
        };
        // A socket stays in the namespace of the thread that made it, and this thread ends with that.
        let (sender, opened) = oneshot::channel();
        std::thread::spawn(move || drop(sender.send(open())));
        let (tcp, udp, resolv_conf) = opened.await?.context("cannot enter the pod's network")?;
        Ok(Self { tcp, udp: UdpSocket::from_std(udp)?, resolv_conf })
    }

    /// The address of a Service of the pod's namespace, by one query to the pod's first name server.
    pub(super) async fn resolve(&self, service: &str) -> Result<IpAddr> {
        let setting = |key: &str| {
            let mut lines = self.resolv_conf.lines();
            let value = lines.find_map(|line| line.strip_prefix(key)?.split_ascii_whitespace().next());
            value.with_context(|| format!("the pod's resolv.conf has no {key}"))
        };
        let query = query(rand::random(), &format!("{service}.{}", setting("search")?))?;
        self.udp.connect(SocketAddr::new(setting("nameserver")?.parse()?, 53)).await?;
        self.udp.send(&query).await?;
        let mut response = [0; 512];
        let length = self.udp.recv(&mut response).await.context("the name server")?;
        address(&query, &response[..length])
    }
}

/// A query for an A record (RFC 1035, section 4.1).
fn query(id: u16, name: &str) -> Result<Vec<u8>> {
    let mut query = [&id.to_be_bytes()[..], &[1, 0, 0, 1, 0, 0, 0, 0, 0, 0]].concat();
    for label in name.split_terminator('.').chain([""]) {
        query.push(u8::try_from(label.len())?);
        query.extend(label.as_bytes());
    }
    query.extend(A_IN);
    Ok(query)
}

/// The address in the first answer of a response.
fn address(query: &[u8], response: &[u8]) -> Result<IpAddr> {
    ensure!(response.len() >= DNS_HEADER_BYTES && response[..2] == query[..2], "not a response to the DNS query");
    let (code, has_answers) = (response[3] & 0xf, response[6..8] != [0, 0]);
    ensure!(code == 0 && has_answers, "the name server has no answer (response code {code})");
    // The answer follows the question. Its name is a pointer, or the question's name again.
    let answer = response.get(query.len()..).unwrap_or_default();
    let is_pointer = answer.first().is_some_and(|byte| *byte >= 0xc0);
    let name_bytes = if is_pointer { 2 } else { query.len() - DNS_HEADER_BYTES - A_IN.len() };
    match *answer.get(name_bytes..).unwrap_or_default() {
        [0, 1, 0, 1, _, _, _, _, 0, 4, a, b, c, d, ..] => Ok(Ipv4Addr::new(a, b, c, d).into()),
        _ => bail!("the name server's answer is not an address"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_in_response_to_the_query_counts() {
        let query = query(7, "web.ns.svc.").unwrap();
        assert_eq!(query[DNS_HEADER_BYTES..], *b"\x03web\x02ns\x03svc\0\0\x01\0\x01");
        let record = [0, 1, 0, 1, 0, 0, 0, 5, 0, 4, 10, 96, 0, 9];
        for name in [&[0xc0, 12][..], &query[DNS_HEADER_BYTES..query.len() - 4]] {
            let mut response = [&query, name, &record].concat();
            (response[2], response[7]) = (0x85, 1);
            assert_eq!(address(&query, &response).unwrap().to_string(), "10.96.0.9");
            assert!((0..response.len()).all(|length| address(&query, &response[..length]).is_err()));
            response[3] = 2;
            assert!(address(&query, &response).unwrap_err().to_string().contains("response code 2"));
            (response[1], response[3]) = (8, 0);
            assert!(address(&query, &response).is_err());
        }
    }
}

//! What an agent and its DNS process say to each other, on a Unix socket.
//!
//! A connection begins with a greeting: one byte that carries the DNS sockets, then the [`Settings`] as a line of JSON. The agent
//! greets a process that it starts, and a running process greets an agent that connects. Then the agent sends [`Update`]s as lines of
//! JSON, and the process sends a line with its metrics every [`SIGN_INTERVAL`] while it serves.
//!
//! Only the first byte has to stay the same between releases: an agent replaces a process whose settings are not its own.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd as _;
use std::path::PathBuf;
use std::time::Duration;

use linux::descriptors;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Interest};
use tokio::net::UnixStream;

use super::custom::{Entries, Nodes};
use super::zone::{Entry, Key};

/// The process listens at this name in the run directory.
pub(super) const SOCKET: &str = "dns.sock";
pub(super) const SIGN_INTERVAL: Duration = Duration::from_secs(1);

/// What a process is started with, and keeps for life.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Settings {
    /// Identifies the executable's file.
    pub(super) program: String,
    pub(super) run_dir: PathBuf,
    pub(super) domain: String,
    pub(super) resolver_file: PathBuf,
    /// Those of its sockets.
    pub(super) addresses: Vec<SocketAddr>,
}

/// From the agent to the process.
#[derive(Serialize, Deserialize)]
pub(super) enum Update {
    /// The ranges whose addresses may ask: first address and prefix length.
    Pods(Vec<(IpAddr, u8)>),
    /// A Service, or its removal.
    Service(Key, Option<Entry>),
    /// The data of `coredns-custom`.
    Custom(Entries),
    Nodes(Nodes),
    /// The agent has sent all Services that it knows, and says whether these are all that exist.
    Listed {
        is_whole: bool,
    },
}

/// The sockets of both transports at one address.
pub(super) struct Sockets {
    pub(super) address: SocketAddr,
    pub(super) udp: std::net::UdpSocket,
    pub(super) tcp: std::net::TcpListener,
}

pub(super) async fn greet(stream: &mut UnixStream, settings: &Settings, sockets: &[Sockets]) -> io::Result<()> {
    let files: Vec<_> = sockets.iter().flat_map(|both| [both.udp.as_fd(), both.tcp.as_fd()]).collect();
    stream.async_io(Interest::WRITABLE, || descriptors::send(&*stream, b"K", &files)).await?;
    let mut line = Vec::new();
    append(&mut line, settings)?;
    stream.write_all(&line).await
}

/// The other side of [`greet`]. Settings of another release may be unreadable.
pub(super) async fn read_greeting(reader: &mut BufReader<UnixStream>) -> io::Result<(Option<Settings>, Vec<Sockets>)> {
    let stream = reader.get_ref();
    let (_, files) = stream.async_io(Interest::READABLE, || descriptors::receive(stream, &mut [0])).await?;
    if files.is_empty() {
        return Err(io::Error::other("the greeting has no sockets"));
    }

    let mut files = files.into_iter();
    let mut sockets = Vec::new();
    while let (Some(udp), Some(tcp)) = (files.next(), files.next()) {
        let udp = std::net::UdpSocket::from(udp);
        sockets.push(Sockets { address: udp.local_addr()?, udp, tcp: tcp.into() });
    }
    let mut line = String::new();
    reader.read_line(&mut line).await?;
    Ok((serde_json::from_str(&line).ok(), sockets))
}

/// Adds a message to `lines`.
pub(super) fn append(lines: &mut Vec<u8>, message: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *lines, message)?;
    lines.push(b'\n');
    Ok(())
}

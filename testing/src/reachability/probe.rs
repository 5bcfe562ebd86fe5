//! Tries every connection between network namespaces, and compares what arrives with the model. Needs root.
//!
//! TCP counts when the handshake completes. UDP is one datagram. SCTP is one packet between raw sockets, so the kernel need not
//! have the protocol.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sched::{CloneFlags, setns};
use nix::sys::socket::{self, AddressFamily, SockFlag, SockProtocol, SockType, SockaddrStorage};

use super::model::Connection;
use super::{End, PORTS, PROTOCOLS, World};
use crate::eventually_blocking;

/// Listeners in each end, at every protocol and port that generated policies name.
#[derive(Debug)]
pub struct Prober {
    ends: Vec<End>,
    listeners: Vec<TcpListener>,
    receivers: Vec<UdpSocket>,
    /// Each packet carries its number, so that a late one is not taken for another.
    sent: u64,
}

enum Probe {
    Stream(TcpStream),
    Packet(u64),
}

impl Prober {
    /// Opens the listeners.
    pub fn new(ends: Vec<End>) -> io::Result<Self> {
        let (mut listeners, mut receivers) = (Vec::new(), Vec::new());
        for end in &ends {
            inside(&end.network, || {
                for address in end.addresses.iter().copied() {
                    receivers.push(UdpSocket::from(open(address, "SCTP")?));
                    for port in PORTS {
                        let (listener, receiver) =
                            (TcpListener::bind((address, port))?, UdpSocket::bind((address, port))?);
                        listener.set_nonblocking(true)?;
                        receiver.set_nonblocking(true)?;
                        listeners.push(listener);
                        receivers.push(receiver);
                    }
                }
                Ok(())
            })?;
        }
        Ok(Self { ends, listeners, receivers, sent: 0 })
    }

    /// How many connections were allowed and how many dropped, or those that differ from the model. It waits for allowed ones up to
    /// `timeout`. The kernel forwards a packet while it is sent, so one that is wrongly allowed has arrived by then too.
    pub fn compare(&mut self, world: &World, timeout: Duration) -> Result<[usize; 2], String> {
        let mut counts = [0, 0];
        for from in self.ends.clone() {
            let connections = self.connections(&from);
            let numbers = self.sent..;
            self.sent += connections.len() as u64;
            let start =
                || connections.iter().zip(numbers).map(|(connection, number)| send(connection, number)).collect();
            let probes: Vec<Probe> = inside(&from.network, start).map_err(|error| format!("{from:?}: {error}"))?;
            let expected: Vec<bool> = connections.iter().map(|connection| world.allows(connection)).collect();
            let (began, mut received) = (Instant::now(), BTreeSet::new());
            let arrived: Vec<bool> = eventually_blocking(Duration::MAX, || {
                let is_late = began.elapsed() >= timeout;
                self.receive(&mut received);
                let arrived: Vec<bool> = probes.iter().map(|probe| probe.has_arrived(&received)).collect();
                let is_missing = expected.iter().zip(&arrived).any(|(expected, arrived)| *expected && !arrived);
                if is_missing && !is_late { Err("an allowed connection is missing") } else { Ok(arrived) }
            });
            let wrong = (0..arrived.len()).filter(|index| arrived[*index] != expected[*index]);
            let verdict = |index: usize| if arrived[index] { "wrongly allowed" } else { "wrongly dropped" };
            let wrong: Vec<String> =
                wrong.map(|index| format!("{}: {:?}", verdict(index), connections[index])).collect();
            if !wrong.is_empty() {
                let objects = serde_json::json!([world.namespaces, world.pods, world.policies]);
                return Err(format!("{}\nwith {objects}", wrong.join("\n")));
            }
            arrived.into_iter().for_each(|arrived| counts[usize::from(!arrived)] += 1);
        }
        Ok(counts)
    }

    fn connections(&self, from: &End) -> Vec<Connection> {
        let mut connections = Vec::new();
        for to in self.ends.iter().filter(|to| to.role != from.role) {
            for target in &to.addresses {
                let Some(source) = from.addresses.iter().find(|own| own.is_ipv4() == target.is_ipv4()) else {
                    continue;
                };
                let (from, to) = ((from.role, *source), (to.role, *target));
                for protocol in PROTOCOLS {
                    connections.extend(PORTS.map(|port| Connection { from, to, protocol, port }));
                }
            }
        }
        connections
    }

    fn receive(&self, received: &mut BTreeSet<u64>) {
        let mut packet = [0; 128];
        for receiver in &self.receivers {
            while let Ok(length) = receiver.recv(&mut packet) {
                received.extend(packet[..length].last_chunk::<8>().copied().map(u64::from_be_bytes));
            }
        }
        for listener in &self.listeners {
            while listener.accept().is_ok() {}
        }
    }
}

impl Probe {
    fn has_arrived(&self, received: &BTreeSet<u64>) -> bool {
        match self {
            Self::Stream(stream) => stream.peer_addr().is_ok(),
            Self::Packet(number) => received.contains(number),
        }
    }
}

fn send(connection: &Connection, number: u64) -> io::Result<Probe> {
    let Connection { to: (_, address), protocol, port, .. } = *connection;
    let fd = open(address, protocol)?;
    if protocol == "TCP" {
        return match socket::connect(fd.as_raw_fd(), &SockaddrStorage::from(SocketAddr::new(address, port))) {
            Ok(()) | Err(Errno::EINPROGRESS) => Ok(Probe::Stream(fd.into())),
            Err(error) => Err(error.into()),
        };
    }
    // SCTP's common header: the ports, the verification tag and the checksum. UDP takes it as a payload.
    let packet = [[0x80_u8, 0].as_slice(), &port.to_be_bytes(), &[0; 8], &number.to_be_bytes()].concat();
    UdpSocket::from(fd).send_to(&packet, (address, if protocol == "UDP" { port } else { 0 }))?;
    Ok(Probe::Packet(number))
}

fn open(address: IpAddr, protocol: &str) -> io::Result<OwnedFd> {
    let family = if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let (kind, protocol) = match protocol {
        "TCP" => (SockType::Stream, SockProtocol::Tcp),
        "UDP" => (SockType::Datagram, SockProtocol::Udp),
        _ => (SockType::Raw, SockProtocol::Sctp),
    };
    Ok(socket::socket(family, kind, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK, protocol)?)
}

/// Runs `work` on a thread in the network namespace that `network` names. Sockets stay in the namespace that they were opened in.
pub fn inside<T: Send>(network: &Path, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread = scope.spawn(move || {
            setns(File::open(network)?, CloneFlags::CLONE_NEWNET)?;
            work()
        });
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

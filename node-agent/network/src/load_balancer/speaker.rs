//! Runs the [`Election`] of one link, and answers ARP and NDP for the addresses that it wins.
//!
//! It has a thread of its own, so that no other work of the agent delays a heartbeat.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv6Addr, UdpSocket};
use std::os::fd::{AsFd as _, OwnedFd};
use std::time::{Duration, Instant};

use linux::announce::{Link, announcement};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::{AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType, eth};
use sys::packet;
use tokio::sync::watch;

use super::election::{Action, Claim, Election, Heartbeat, Standing};
use super::frames::{self, Mac};

const TICK: Duration = Duration::from_millis(25);
/// A longer turn of the loop is a stall of this thread, and does not count as the peers' silence.
const TURN_MAX: Duration = Duration::from_millis(60);
/// Frames that are read from one socket in one turn.
const FRAMES_MAX: usize = 256;
const NICE: i32 = -10;

// Classic BPF: load a word or a byte, jump if equal, and return how many bytes to keep.
const LOAD_WORD: u16 = 0x20;
const LOAD_BYTE: u16 = 0x30;
const IF_EQUAL: u16 = 0x15;
const RETURN: u16 = 0x06;
const PACKET_TYPE: u32 = 0xffff_f004;
/// Drops frames for other hosts or VLANs (packet type 3), which a promiscuous interface delivers too.
const FOR_THIS_HOST: &[(u16, u8, u8, u32)] =
    &[(LOAD_WORD, 0, 0, PACKET_TYPE), (IF_EQUAL, 1, 0, 3), (RETURN, 0, 0, 1514), (RETURN, 0, 0, 0)];
/// The same, and keeps only ICMPv6 (58) neighbour solicitations (135) and advertisements (136).
const NEIGHBOUR_DISCOVERY: &[(u16, u8, u8, u32)] = &[
    (LOAD_WORD, 0, 0, PACKET_TYPE),
    (IF_EQUAL, 6, 0, 3),
    (LOAD_BYTE, 0, 0, 20),
    (IF_EQUAL, 0, 4, 58),
    (LOAD_BYTE, 0, 0, 54),
    (IF_EQUAL, 1, 0, 135),
    (IF_EQUAL, 0, 1, 136),
    (RETURN, 0, 0, 1514),
    (RETURN, 0, 0, 0),
];

/// What a speaker works with.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Orders {
    /// The node's own addresses on the link, IPv4 first.
    pub(super) own: Vec<IpAddr>,
    pub(super) addresses: BTreeMap<IpAddr, Standing>,
    /// The nodes that this one cannot reach.
    pub(super) unreachable: BTreeSet<String>,
}

/// What a speaker tells the rest of the agent.
pub(super) enum Report {
    Took(IpAddr),
    Conflict(IpAddr, Mac),
}

/// Called on the speaker's thread.
pub(super) type Reporter = Box<dyn Fn(Report) + Send>;

struct Speaker {
    node: String,
    link: Link,
    /// For heartbeats, ARP and NDP.
    sockets: [OwnedFd; 3],
    orders: Orders,
    election: Election,
    /// A socket for each IPv6 address that it answers for. Its multicast membership brings the solicitations to this machine.
    memberships: BTreeMap<IpAddr, Option<UdpSocket>>,
    report: Reporter,
}

/// Starts a speaker, which runs until the returned sender is dropped.
pub(super) fn start(node: &str, link: Link, report: Reporter) -> io::Result<watch::Sender<Orders>> {
    let sockets = [
        open(&link, eth::P_802_EX1, FOR_THIS_HOST)?,
        open(&link, eth::ARP, FOR_THIS_HOST)?,
        open(&link, eth::IPV6, NEIGHBOUR_DISCOVERY)?,
    ];
    let speaker = Speaker {
        node: node.to_owned(),
        link,
        sockets,
        orders: Orders::default(),
        election: Election::new(node),
        memberships: BTreeMap::new(),
        report,
    };
    let (sender, orders) = watch::channel(Orders::default());
    std::thread::Builder::new().name("speaker".to_owned()).spawn(move || speaker.run(orders))?;
    Ok(sender)
}

fn open(link: &Link, protocol: Protocol, filter: &[(u16, u8, u8, u32)]) -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::PACKET, SocketType::RAW, flags, Some(protocol))?;
    packet::attach_filter(socket.as_fd(), filter)?;
    link.bind(&socket)?;
    Ok(socket)
}

fn join_group(address: IpAddr, link: &Link) -> Option<UdpSocket> {
    let IpAddr::V6(v6) = address else { return None };
    let joined = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))
        .and_then(|socket| socket.join_multicast_v6(&frames::solicited_node(v6), link.index()).map(|()| socket));
    let warn = |error: &_| tracing::warn!(%error, %address, "cannot join the address's solicited-node multicast group");
    joined.inspect_err(warn).ok()
}

impl Speaker {
    fn run(mut self, mut orders: watch::Receiver<Orders>) {
        if let Err(error) = rustix::process::setpriority_process(Some(rustix::thread::gettid()), NICE) {
            tracing::debug!(%error, "cannot raise the priority of load balancer heartbeats");
        }
        let (mut now, mut next_tick, mut last_turn) = (Duration::ZERO, Duration::ZERO, Instant::now());
        while let Ok(has_changed) = orders.has_changed() {
            if has_changed {
                let former = std::mem::replace(&mut self.orders, orders.borrow_and_update().clone());
                self.election.set(&self.orders.addresses);
                if former.unreachable != self.orders.unreachable {
                    self.election.announce_all(now);
                }
            }
            self.wait(next_tick.saturating_sub(now));
            let turn = Instant::now();
            now += turn.duration_since(std::mem::replace(&mut last_turn, turn)).min(TURN_MAX);
            self.receive(now);
            if now >= next_tick {
                next_tick = now + TICK;
                self.tick(now);
            }
        }
    }

    fn wait(&self, time: Duration) {
        let mut sockets = self.sockets.each_ref().map(|socket| PollFd::new(socket, PollFlags::IN));
        let timeout = Timespec { tv_sec: 0, tv_nsec: time.min(TICK).subsec_nanos().into() };
        if let Err(error) = poll(&mut sockets, Some(&timeout)) {
            tracing::debug!(%error, "waiting for frames was interrupted");
        }
    }

    fn receive(&mut self, now: Duration) {
        let mut buffer = [0_u8; 1514];
        for index in 0..self.sockets.len() {
            for _ in 0..FRAMES_MAX {
                let received = rustix::net::recv(&self.sockets[index], &mut buffer[..], RecvFlags::empty());
                let Ok((length, _)) = received else { break };
                self.handle(now, &buffer[..length]);
            }
        }
    }

    fn handle(&mut self, now: Duration, frame: &[u8]) {
        if let Some(heartbeat) = frames::parse_heartbeat(frame) {
            self.election.hear(now, heartbeat);
        } else if let Some(neighbour) = frames::parse_neighbour(frame).filter(|it| it.mac != self.link.mac()) {
            self.election.overhear(now, &neighbour);
            let reply = |address| frames::reply_for(self.link.mac(), self.answer(now, address)?, address, &neighbour);
            if let Some(reply) = neighbour.asks_for.and_then(reply) {
                self.send(&reply);
            }
        }
    }

    /// Where `address` is, if this node is to answer for it.
    fn answer(&self, now: Duration, address: IpAddr) -> Option<Mac> {
        self.election.holds(address).then(|| self.link.mac()).or_else(|| self.election.unattended_holder(now, address))
    }

    fn tick(&mut self, now: Duration) {
        if !packet::is_running(self.sockets[0].as_fd(), self.link.name()) {
            // The silence is this node's own. It starts again by listening, so that it takes nothing from the others.
            self.election = Election::new(&self.node);
            self.election.set(&self.orders.addresses);
        }
        for action in self.election.tick(now) {
            self.act(action);
        }
        let is_answered = |address: &IpAddr| address.is_ipv6() && self.answer(now, *address).is_some();
        let answered: BTreeSet<IpAddr> = self.orders.addresses.keys().copied().filter(is_answered).collect();
        self.memberships.retain(|address, _| answered.contains(address));
        for address in answered {
            self.memberships.entry(address).or_insert_with(|| join_group(address, &self.link));
        }
    }

    fn heartbeat(&self, claims: Vec<Claim>) -> Heartbeat {
        let address = self.orders.own.first().copied().unwrap_or(IpAddr::V6(Ipv6Addr::UNSPECIFIED));
        Heartbeat { node: self.node.clone(), mac: self.link.mac(), address, claims }
    }

    fn act(&self, action: Action) {
        let mac = self.link.mac();
        match action {
            Action::Heartbeat(to, claims) => {
                frames::heartbeat(to, &self.heartbeat(claims)).iter().for_each(|frame| self.send(frame));
            }
            Action::Probe(to, target) => {
                if let Some(frame) = self.orders.own.iter().find_map(|own| frames::request((mac, *own), to, target)) {
                    self.send(&frame);
                }
            }
            Action::Announce(address) => self.send(&announcement(mac, address)),
            Action::Took(address) => (self.report)(Report::Took(address)),
            Action::Conflict(address, mac) => (self.report)(Report::Conflict(address, mac)),
        }
    }

    fn send(&self, frame: &[u8]) {
        // Everything is repeated, by this node or by whoever has asked.
        if let Err(error) = rustix::net::send(&self.sockets[0], frame, SendFlags::empty()) {
            tracing::debug!(%error, link = self.link.name(), "cannot send a frame");
        }
    }
}

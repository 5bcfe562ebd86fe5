//! Resets the TCP connections to a master or to the pods of a lost node, without the help of their other end.
//!
//! A client accepts a reset only with the right sequence number. So for a moment a table answers its segments with resets, and an
//! idle client is sent a segment outside its window, which it must acknowledge. Unlike `SOCK_DESTROY`, this needs no optional part of
//! the kernel, and the client sees `ECONNRESET`, after which client-go resumes its watches.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::time::Duration;

use linux::announce::checksum;
use parking_lot::Mutex;
use rustix::net::{AddressFamily, SendFlags, SocketFlags, SocketType, ipproto};

use super::kernel::{discard, resetting};
use crate::network::netfilter::conntrack::Flow;
use crate::network::netfilter::nf_tables::{Batch, Hook, Register, Step};
use crate::network::netfilter::{Family, Socket, octets};
use crate::network::{cidr::Cidr, families, observations::LostNode};
use crate::protocol::TCP;

/// How long the table waits for the acknowledgements.
const WAIT: Duration = Duration::from_millis(50);
/// All calls use the same table.
static TABLE: Mutex<()> = Mutex::new(());

/// A connection's addresses as they are between the nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ends {
    near: (IpAddr, u16),
    far: (IpAddr, u16),
}

pub(super) type Connections = BTreeSet<Ends>;

impl Ends {
    fn of_client(flow: &Flow) -> Self {
        Self { near: (flow.seen_as, flow.seen_port), far: flow.answered_by }
    }

    /// The flow as seen from its client, and then from its server unless this node translates it.
    fn of_either(flow: &Flow) -> impl Iterator<Item = Self> {
        let client = Self::of_client(flow);
        let server = (flow.to == flow.answered_by).then_some(Self { near: client.far, far: client.near });
        std::iter::once(client).chain(server)
    }
}

/// Resets this node's ends of all connections with the ranges of lost nodes, whoever opened them. Returns them. Blocks.
pub(super) fn reset_ranges(
    table: &str,
    ranges: &BTreeMap<Cidr, LostNode>,
) -> io::Result<BTreeMap<LostNode, Connections>> {
    let lost_node = |ends: &Ends| ranges.iter().find(|(range, _)| range.contains(ends.far.0)).map(|(_, node)| node);
    let select = |flow: &Flow| Ends::of_either(flow).find(|ends| lost_node(ends).is_some());
    let to_range = |range: &Cidr| vec![Step::Destination(Register(0)), Step::Within(range.network(), range.prefix())];

    let mut found: BTreeMap<LostNode, Connections> = BTreeMap::new();
    for family in families() {
        let segments = Vec::from_iter(ranges.keys().filter(|it| it.family() == family).map(to_range));
        if segments.is_empty() {
            continue;
        }
        for ends in reset_flows(table, family, &select, &segments)? {
            let Some(node) = lost_node(&ends) else { continue };
            found.entry(node.clone()).or_default().insert(ends);
        }
    }
    Ok(found)
}

/// Removes connections from conntrack, whose old translations would change the ports in [`notify_far_ends`]. Blocks.
pub(super) fn forget(connections: &Connections) -> io::Result<()> {
    let is_meant = |flow: &Flow| flow.protocol == TCP && Ends::of_either(flow).any(|it| connections.contains(&it));
    for family in families().filter(|family| connections.iter().any(|ends| Family::of(ends.far.0) == *family)) {
        Socket::open()?.forget(family, is_meant)?;
    }
    Ok(())
}

/// Makes the far ends of reset connections send a segment, which this node's ends answer with a reset. Blocks.
pub(super) fn notify_far_ends(connections: &Connections) -> io::Result<()> {
    for Ends { near, far } in connections {
        send_stray_segment(&raw_socket(Family::of(far.0))?, *near, *far);
    }
    Ok(())
}

/// Resets the connections that a Service has led to one endpoint. Blocks.
pub(super) fn reset(table: &str, service: IpAddr, endpoint: (IpAddr, u16)) -> io::Result<()> {
    let (r0, bits) = (Register(0), if service.is_ipv4() { 32 } else { 128 });
    let (address, [high, low]) = (endpoint.0, endpoint.1.to_be_bytes());
    let to_service = [Step::OriginalDestination(r0), Step::Within(service, bits)];
    let to_address = [Step::Destination(r0), Step::Within(address, bits)];
    // If both ends are on this node, only the port tells the directions apart.
    let to_port = [Step::Port(r0), Step::Equal([high, low, 0, 0])];
    let ends = |flow: &Flow| ((flow.to.0, flow.answered_by) == (service, endpoint)).then(|| Ends::of_client(flow));
    reset_flows(table, Family::of(service), &ends, &[[to_service, to_address, to_port].concat()]).map(drop)
}

/// `table` is the name of the proxy's own. `ends` selects the flows, and each of `segments` matches some of what their near ends send.
#[expect(clippy::disallowed_methods, reason = "a task could be dropped while it waits, and would leave the table")]
fn reset_flows(
    table: &str,
    family: Family,
    ends: &dyn Fn(&Flow) -> Option<Ends>,
    segments: &[Vec<Step>],
) -> io::Result<Connections> {
    let (table, mut socket) = (resetting(table), Socket::open()?);
    let flows = socket.flows(family, |flow| flow.protocol == TCP && ends(flow).is_some())?;
    let connections: Connections = flows.iter().filter_map(ends).collect();
    if connections.is_empty() {
        return Ok(connections);
    }
    let raw = raw_socket(family)?;
    // An attempt to connect is left alone. Some clients repeat a refused one, and so wait longer than for one timeout.
    let is_open = [Step::IsProtocol(TCP), Step::Established];
    let mut batch = Batch::of(family, &table);
    batch.renew_table();
    for (chain, hook) in [("input", Hook::Input), ("forward", Hook::Forward), ("output", Hook::FilterOutput)] {
        batch.add_base_chain(chain, hook);
        for steps in segments {
            batch.add_rule(chain, &[is_open.as_slice(), steps, &[Step::Reset]].concat());
        }
    }
    let _exclusive = TABLE.lock();
    socket.commit(batch)?;
    for Ends { near, far } in &connections {
        send_stray_segment(&raw, *far, *near);
    }
    std::thread::sleep(WAIT);
    discard(&mut socket, family, &table)?;
    Ok(connections)
}

fn raw_socket(family: Family) -> io::Result<OwnedFd> {
    let domain = if family == Family::V4 { AddressFamily::INET } else { AddressFamily::INET6 };
    Ok(rustix::net::socket_with(domain, SocketType::RAW, SocketFlags::CLOEXEC, Some(ipproto::RAW))?)
}

/// Sends an empty ACK, which conntrack translates as it does any segment of the flow. That fails if the receiver's pod is gone.
fn send_stray_segment(raw: &OwnedFd, from: (IpAddr, u16), to: (IpAddr, u16)) {
    let addresses = [octets(from.0), octets(to.0)].concat();
    let ports = [from.1, to.1].map(u16::to_be_bytes).concat();
    // Both sequence numbers, the header's length, the flag ACK and the window.
    let tcp = [ports.as_slice(), &[0; 8], &[0x50, 0x10, 0, 0]].concat();
    let sum = checksum(&[addresses.as_slice(), &[0, TCP, 0, 20], &tcp].concat());
    let ip: &[u8] = match to.0 {
        IpAddr::V4(_) => &[0x45, 0, 0, 40, 0, 0, 0, 0, 64, TCP, 0, 0],
        IpAddr::V6(_) => &[0x60, 0, 0, 0, 0, 20, TCP, 64],
    };
    let packet = [ip, &addresses, &tcp, &sum.to_be_bytes(), &[0, 0]].concat();
    rustix::net::sendto(raw, &packet, SendFlags::DONTWAIT, &SocketAddr::new(to.0, 0)).ok();
}

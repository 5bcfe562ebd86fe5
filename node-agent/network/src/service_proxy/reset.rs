//! Resets the TCP connections to a master or to the pods of a lost node, without the help of their other end.
//!
//! A client accepts a reset only with the right sequence number. So for a moment a table answers its segments with resets, and an
//! idle client is sent a segment outside its window, which it must acknowledge. Unlike `SOCK_DESTROY`, this needs no optional part of
//! the kernel, and the client sees `ECONNRESET`, after which client-go resumes its watches.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::net::{AddressFamily, SendFlags, SocketFlags, SocketType, ipproto};

use super::frontends::Protocol;
use super::kernel::{discard, resetting};
use crate::network::announce::checksum;
use crate::network::netfilter::conntrack::Flow;
use crate::network::netfilter::nf_tables::{Batch, Hook, Register, Step};
use crate::network::netfilter::{Family, Socket, octets};
use crate::network::{PodNetwork, cidr::Cidr};

const TCP: u8 = Protocol::TCP.0;
/// How long the table waits for the acknowledgements.
const WAIT: Duration = Duration::from_millis(50);
/// A node is lost when it has been unreachable for so many seconds: the earliest that the masters could find it not ready.
/// The reset is repeated, because the kernel rations the acknowledgements that it relies on.
const LOST_SECONDS: std::ops::Range<u32> = 6..9;
/// All calls use the same table.
static TABLE: Mutex<()> = Mutex::new(());

/// Resets the connections to the pods of each node that is lost. Otherwise a database's clients and its operator would wait for
/// minutes. Runs until it is dropped.
pub(super) async fn from_lost_nodes(table: &str, network: &PodNetwork) {
    let (mut silent, mut seconds) = (network.silent_nodes.subscribe(), BTreeMap::<String, u32>::new());
    while silent.wait_for(|nodes| !nodes.is_empty()).await.is_ok() {
        tokio::time::sleep(Duration::from_secs(1)).await;
        seconds = silent.borrow().iter().map(|node| (node.clone(), seconds.get(node).unwrap_or(&0) + 1)).collect();
        let lost = network.ranges_of(|node| seconds.get(node).is_some_and(|it| LOST_SECONDS.contains(it)));
        for (range, _) in lost {
            let table = table.to_owned();
            if let Ok(Err(error)) = tokio::task::spawn_blocking(move || reset_range(&table, range)).await {
                tracing::warn!(%range, %error, "cannot reset the connections to a lost node, so they have to time out");
            }
        }
    }
}

/// Resets the connections to a range, whether or not a Service has led them there. Blocks.
pub(super) fn reset_range(table: &str, range: Cidr) -> io::Result<()> {
    let to_range = [Step::Destination(Register(0)), Step::Within(Register(0), range.network(), range.prefix())];
    reset_flows(table, Family::of(range.network()), &|flow| range.contains(flow.answered_by.0), &to_range)
}

/// Resets the connections that a Service has led to one endpoint. Blocks.
pub(super) fn reset(table: &str, service: IpAddr, endpoint: (IpAddr, u16)) -> io::Result<()> {
    let (r0, bits) = (Register(0), if service.is_ipv4() { 32 } else { 128 });
    let (address, [high, low]) = (endpoint.0, endpoint.1.to_be_bytes());
    let to_service = [Step::OriginalDestination(r0), Step::Within(r0, service, bits)];
    let to_address = [Step::Destination(r0), Step::Within(r0, address, bits)];
    // If both ends are on this node, only the port tells the directions apart.
    let to_port = [Step::Port(r0), Step::Equal(r0, [high, low, 0, 0])];
    let is_meant = |flow: &Flow| (flow.to.0, flow.answered_by) == (service, endpoint);
    reset_flows(table, Family::of(service), &is_meant, &[to_service, to_address, to_port].concat())
}

/// `table` is the name of the proxy's own. `segments` matches what the clients of the flows send.
#[expect(clippy::disallowed_methods, reason = "a task could be dropped while it waits, and would leave the table")]
fn reset_flows(table: &str, family: Family, is_meant: &dyn Fn(&Flow) -> bool, segments: &[Step]) -> io::Result<()> {
    let (table, mut socket) = (resetting(table), Socket::open()?);
    let flows = socket.flows(family, |flow| flow.protocol == TCP && is_meant(flow))?;
    if flows.is_empty() {
        return Ok(());
    }
    let domain = if family == Family::V4 { AddressFamily::INET } else { AddressFamily::INET6 };
    let raw = rustix::net::socket_with(domain, SocketType::RAW, SocketFlags::CLOEXEC, Some(ipproto::RAW))?;
    let mut batch = Batch::of(family, &table);
    let rule = [[Step::IsProtocol(TCP)].as_slice(), segments, &[Step::Reset]].concat();
    batch.renew_table();
    for (chain, hook) in [("input", Hook::Input), ("forward", Hook::Forward), ("output", Hook::FilterOutput)] {
        batch.add_base_chain(chain, hook);
        batch.add_rule(chain, &rule);
    }
    let _exclusive = TABLE.lock();
    socket.commit(batch)?;
    for flow in &flows {
        // It fails if the client's pod is gone.
        rustix::net::sendto(&raw, &stray_segment(flow), SendFlags::DONTWAIT, &SocketAddr::new(flow.seen_as, 0)).ok();
    }
    std::thread::sleep(WAIT);
    discard(&mut socket, family, &table).map(drop)
}

/// An IP packet with an empty ACK from the endpoint, which conntrack translates as it does any reply.
fn stray_segment(flow: &Flow) -> Vec<u8> {
    let addresses = [octets(flow.answered_by.0), octets(flow.seen_as)].concat();
    let ports = [flow.answered_by.1, flow.seen_port].map(u16::to_be_bytes).concat();
    // Both sequence numbers, the header's length, the flag ACK and the window.
    let tcp = [ports.as_slice(), &[0; 8], &[0x50, 0x10, 0, 0]].concat();
    let sum = checksum(&[addresses.as_slice(), &[0, TCP, 0, 20], &tcp].concat());
    let ip: &[u8] = match flow.seen_as {
        IpAddr::V4(_) => &[0x45, 0, 0, 40, 0, 0, 0, 0, 64, TCP, 0, 0],
        IpAddr::V6(_) => &[0x60, 0, 0, 0, 0, 20, TCP, 64],
    };
    [ip, &addresses, &tcp, &sum.to_be_bytes(), &[0, 0]].concat()
}

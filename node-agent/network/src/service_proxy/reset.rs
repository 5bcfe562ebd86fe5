//! Resets the TCP connections that a Service has led to one endpoint, without that endpoint's help.
//!
//! A client accepts a reset only with the right sequence number. So for a moment a table answers its segments with resets, and an
//! idle client is sent a segment outside its window, which it must acknowledge. Unlike `SOCK_DESTROY`, this needs no optional part of
//! the kernel, and the client sees `ECONNRESET`, after which client-go resumes its watches.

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

const TCP: u8 = Protocol::TCP.0;
/// How long the table waits for the acknowledgements.
const WAIT: Duration = Duration::from_millis(50);
/// All calls use the same table.
static TABLE: Mutex<()> = Mutex::new(());

/// `table` is the name of the proxy's own. Blocks.
#[expect(clippy::disallowed_methods, reason = "a task could be dropped while it waits, and would leave the table")]
pub(super) fn reset(table: &str, service: IpAddr, endpoint: (IpAddr, u16)) -> io::Result<()> {
    let (family, table, mut socket) = (Family::of(service), resetting(table), Socket::open()?);
    let flows =
        socket.flows(family, |flow| (flow.protocol, flow.to.0, flow.answered_by) == (TCP, service, endpoint))?;
    if flows.is_empty() {
        return Ok(());
    }
    let (domain, bits) = if family == Family::V4 { (AddressFamily::INET, 32) } else { (AddressFamily::INET6, 128) };
    let raw = rustix::net::socket_with(domain, SocketType::RAW, SocketFlags::CLOEXEC, Some(ipproto::RAW))?;
    let (mut batch, r0) = (Batch::of(family, &table), Register(0));
    let (address, [high, low]) = (endpoint.0, endpoint.1.to_be_bytes());
    let to_service = [Step::IsProtocol(TCP), Step::OriginalDestination(r0), Step::Within(r0, service, bits)];
    let to_address = [Step::Destination(r0), Step::Within(r0, address, bits)];
    // If both ends are on this node, only the port tells the directions apart.
    let to_port = [Step::Port(r0), Step::Equal(r0, [high, low, 0, 0])];
    let rule = [to_service.as_slice(), &to_address, &to_port, &[Step::Reset]].concat();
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

//! The Ethernet frames that nodes exchange about addresses: heartbeats, ARP (RFC 826) and neighbour discovery (RFC 4861).
//!
//! A heartbeat has EtherType 0x88b5, and after the Ethernet header:
//! ```text
//! "KTLB" 1 | name length (1) | node name | node address (16) | count (1) | count x [address (16), preference (1), epoch (4)]
//! ```
//! Version 2 is taken: nodes of 0.2.0 report their pods with it.
//! IPv4 addresses are mapped into IPv6, and numbers are big-endian.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use linux::announce::icmpv6_frame;

use super::election::{Claim, Heartbeat, Preference};

/// An Ethernet address.
pub(super) type Mac = [u8; 6];

pub(super) const BROADCAST: Mac = [0xff; 6];
/// With the longest node name, a heartbeat has 1,284 bytes.
const CLAIMS_MAX: usize = 48;
/// The EtherType, the protocol's name and its version.
const HEARTBEAT: [u8; 7] = [0x88, 0xb5, b'K', b'T', b'L', b'B', 1];
/// The EtherType; Ethernet and IPv4, and the lengths of their addresses; the operation's upper byte.
const ARP: [u8; 9] = [0x08, 0x06, 0, 1, 0x08, 0, 6, 4, 0];
const ARP_REQUEST: u8 = 1;
const ARP_REPLY: u8 = 2;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;

/// What an ARP packet or a neighbour discovery message says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Neighbour {
    pub(super) mac: Mac,
    /// The address that the sender has; unspecified if it has none yet.
    pub(super) address: IpAddr,
    /// The address that it asks for.
    pub(super) asks_for: Option<IpAddr>,
}

struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (first, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*first)
    }

    fn byte(&mut self) -> Option<u8> {
        self.take::<1>().map(|[byte]| byte)
    }

    fn address(&mut self) -> Option<IpAddr> {
        self.take::<16>().map(|octets| Ipv6Addr::from(octets).to_canonical())
    }
}

fn mapped(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}

fn length(length: usize) -> u8 {
    u8::try_from(length).unwrap_or(u8::MAX)
}

/// What a heartbeat begins with.
fn header(to: Mac, sender: &Heartbeat) -> Vec<u8> {
    let name = sender.node.as_bytes();
    let parts: [&[u8]; 6] = [&to, &sender.mac, &HEARTBEAT, &[length(name.len())], name, &mapped(sender.address)];
    parts.concat()
}

/// The sender, without claims, and the rest of the frame.
fn parse_header(frame: &[u8]) -> Option<(Heartbeat, Reader<'_>)> {
    let mut reader = Reader(frame);
    let (_to, mac) = (reader.take::<6>()?, reader.take::<6>()?);
    reader.take::<7>().filter(|header| *header == HEARTBEAT)?;
    let length = reader.byte()?;
    let (name, rest) = reader.0.split_at_checked(usize::from(length))?;
    let node = std::str::from_utf8(name).ok()?.to_owned();
    let mut reader = Reader(rest);
    Some((Heartbeat { node, mac, address: reader.address()?, claims: Vec::new() }, reader))
}

/// The frames of one heartbeat: at least one.
pub(super) fn heartbeat(to: Mac, heartbeat: &Heartbeat) -> Vec<Vec<u8>> {
    let frame = |claims: &[Claim]| {
        let mut frame = header(to, heartbeat);
        frame.push(length(claims.len()));
        for claim in claims {
            frame.extend(mapped(claim.address));
            frame.push(claim.preference as u8);
            frame.extend(claim.epoch.to_be_bytes());
        }
        frame
    };
    if heartbeat.claims.is_empty() {
        vec![frame(&[])]
    } else {
        heartbeat.claims.chunks(CLAIMS_MAX).map(frame).collect()
    }
}

/// A heartbeat; `None` for any other frame.
pub(super) fn parse_heartbeat(frame: &[u8]) -> Option<Heartbeat> {
    let (mut heartbeat, mut reader) = parse_header(frame)?;
    for _ in 0..reader.byte()? {
        let address = reader.address()?;
        let preference = *Preference::ALL.get(usize::from(reader.byte()?))?;
        heartbeat.claims.push(Claim { address, preference, epoch: u32::from_be_bytes(reader.take::<4>()?) });
    }
    Some(heartbeat)
}

/// An ARP packet, a neighbour solicitation or a neighbour advertisement; `None` for any other frame.
pub(super) fn parse_neighbour(frame: &[u8]) -> Option<Neighbour> {
    let mut reader = Reader(frame);
    let (_to, mac) = (reader.take::<6>()?, reader.take::<6>()?);
    if reader.0.starts_with(&ARP) {
        let (_header, operation) = (reader.take::<9>()?, reader.byte()?);
        let (mac, address) = (reader.take::<6>()?, IpAddr::from(reader.take::<4>()?));
        let (_target_mac, target) = (reader.take::<6>()?, IpAddr::from(reader.take::<4>()?));
        let asks_for = (operation == ARP_REQUEST && target != address).then_some(target);
        return Some(Neighbour { mac, address, asks_for });
    }
    // IPv6 with ICMPv6 as its next header. Only a neighbour's packet arrives with a hop limit of 255.
    let [0x86, 0xdd, _, _, _, _, _, _, 58, 255] = reader.take::<10>()? else { return None };
    let (source, _destination) = (IpAddr::from(reader.take::<16>()?), reader.take::<16>()?);
    let (header, target) = (reader.take::<8>()?, IpAddr::from(reader.take::<16>()?));
    match header {
        [SOLICITATION, 0, ..] => Some(Neighbour { mac, address: source, asks_for: Some(target) }),
        [ADVERTISEMENT, 0, ..] => Some(Neighbour { mac, address: target, asks_for: None }),
        _ => None,
    }
}

/// Tells `to` that `address` is at `own`. `None` if their families differ.
pub(super) fn reply(own: Mac, address: IpAddr, to: &Neighbour) -> Option<Vec<u8>> {
    const SOLICITED_OVERRIDE: u8 = 0x60;
    match (address, to.address) {
        (IpAddr::V4(address), IpAddr::V4(asker)) => Some(arp(ARP_REPLY, (own, address), (to.mac, asker))),
        // Duplicate address detection is answered to all nodes.
        (IpAddr::V6(_), IpAddr::V6(asker)) if asker.is_unspecified() => {
            Some(linux::announce::announcement(own, address))
        }
        (IpAddr::V6(address), IpAddr::V6(asker)) => {
            let header = [ADVERTISEMENT, 0, 0, 0, SOLICITED_OVERRIDE, 0, 0, 0];
            let message: [&[u8]; 4] = [&header, &address.octets(), &[2, 1], &own];
            Some(icmpv6_frame((own, address), (to.mac, asker), message.concat()))
        }
        _ => None,
    }
}

/// As [`reply`], for an address that is at another machine. The frame's source is this one, or switches would be misled.
pub(super) fn reply_for(own: Mac, holder: Mac, address: IpAddr, to: &Neighbour) -> Option<Vec<u8>> {
    let mut frame = reply(holder, address, to)?;
    frame.get_mut(6..12)?.copy_from_slice(&own);
    Some(frame)
}

/// Asks the machine at `to`, or all of them, who has `target`. `None` if the families differ.
pub(super) fn request((own, source): (Mac, IpAddr), to: Mac, target: IpAddr) -> Option<Vec<u8>> {
    match (source, target) {
        (IpAddr::V4(source), IpAddr::V4(target)) => Some(arp(ARP_REQUEST, (own, source), (to, target))),
        (IpAddr::V6(source), IpAddr::V6(target)) => {
            let group = solicited_node(target);
            let [.., a, b, c, d] = group.octets();
            let destination = if to == BROADCAST { ([0x33, 0x33, a, b, c, d], group) } else { (to, target) };
            let message: [&[u8]; 4] = [&[SOLICITATION, 0, 0, 0, 0, 0, 0, 0], &target.octets(), &[1, 1], &own];
            Some(icmpv6_frame((own, source), destination, message.concat()))
        }
        _ => None,
    }
}

/// The multicast group in which neighbours ask for `address`.
pub(super) fn solicited_node(address: Ipv6Addr) -> Ipv6Addr {
    let [.., high, low] = address.segments();
    Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00 | high, low)
}

fn arp(operation: u8, (own, source): (Mac, Ipv4Addr), (to, target): (Mac, Ipv4Addr)) -> Vec<u8> {
    let target_mac = if operation == ARP_REPLY { to } else { [0; 6] };
    let parts: [&[u8]; 8] = [&to, &own, &ARP, &[operation], &own, &source.octets(), &target_mac, &target.octets()];
    parts.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Mac = [2, 0, 0, 0, 0, 1];
    const OTHER: Mac = [2, 0, 0, 0, 0, 2];

    #[test]
    fn a_long_heartbeat_is_split_and_a_truncated_one_is_ignored() {
        let claim = |n| Claim { address: IpAddr::from([10, 0, 0, n]), preference: Preference::Degraded, epoch: 70_000 };
        let claims = (1..=50).map(claim).collect();
        let sent = Heartbeat { node: "n".repeat(253), mac: OWN, address: "fd00::1".parse().unwrap(), claims };
        let frames = heartbeat(BROADCAST, &sent);
        assert!(frames.len() == 2 && frames[0].len() == 14 + 1284);
        let [mut first, second] = [0, 1].map(|index| parse_heartbeat(&frames[index]).unwrap());
        first.claims.extend(second.claims);
        assert_eq!(first, sent);
        assert!((0..frames[0].len()).all(|length| parse_heartbeat(&frames[0][..length]).is_none()));
    }

    #[test]
    fn a_request_is_answered_and_an_announcement_is_not() {
        for pair in [["10.0.0.2", "10.0.0.9"], ["fd00::2", "fd00::9"]] {
            let [asker, address] = pair.map(|text| text.parse::<IpAddr>().unwrap());
            let frame = request((OTHER, asker), BROADCAST, address).unwrap();
            let question = parse_neighbour(&frame).unwrap();
            assert_eq!(question, Neighbour { mac: OTHER, address: asker, asks_for: Some(address) });
            let statement = Some(Neighbour { mac: OWN, address, asks_for: None });
            assert_eq!(parse_neighbour(&reply(OWN, address, &question).unwrap()), statement);
            assert_eq!(parse_neighbour(&linux::announce::announcement(OWN, address)), statement);
            assert!((0..42).all(|length| parse_neighbour(&frame[..length]).is_none()));
        }
    }
}

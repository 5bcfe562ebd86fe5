//! nftables expressions: load packet data into registers, compare, look up and give a verdict.
//!
//! Registers are 32 bits wide. A concatenated key occupies consecutive registers, and each part starts a new one.
//! An IPv6 address occupies four.

use std::net::IpAddr;

use super::family_number;
use crate::network::netfilter::message::Message;
use crate::network::netfilter::{Family, octets};
use crate::protocol::{TCP, UDP};

/// `NFT_JUMP` and `NFT_GOTO`.
const JUMP: i32 = -3;
const GOTO: i32 = -4;
/// `NF_DROP` and `NF_ACCEPT`.
const DROP: u32 = 0;
const ACCEPT: u32 = 1;
/// `NFT_META_MARK`, `NFT_META_IIFNAME` and `NFT_META_OIFNAME`.
const MARK: u32 = 3;
const INPUT_NAME: u32 = 6;
const OUTPUT_NAME: u32 = 7;
/// `IPPROTO_ICMPV6`.
const ICMPV6: u8 = 58;
/// `NFT_CMP_EQ`, `NFT_CMP_NEQ`, `NFT_CMP_LTE` and `NFT_CMP_GTE`.
const EQUAL: u32 = 0;
const UNEQUAL: u32 = 1;
const AT_MOST: u32 = 3;
const AT_LEAST: u32 = 5;
/// `IPS_DST_NAT`.
const DESTINATION_NAT: u32 = 0x20;
/// `NF_NAT_RANGE_PROTO_RANDOM_FULLY`: connections that begin at the same moment do not race for one source port.
const RANDOM_PORT: u32 = 0x10;

/// A 32-bit register, from 0 to 15.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Register(pub(crate) u8);

/// The register that a step compares, or uses as scratch space, unless it names another.
const FIRST: Register = Register(0);

impl Register {
    /// `NFT_REG32_00` and those that follow.
    fn number(self) -> u32 {
        8 + u32::from(self.0)
    }
}

/// A step of a rule. One that finds nothing, or does not hold, ends the rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// Loads the packet's source address.
    Source(Register),
    /// Loads the packet's destination address.
    Destination(Register),
    /// Loads the number of the transport protocol.
    Protocol(Register),
    /// Loads the destination port.
    Port(Register),
    /// Loads the address the connection was made to.
    OriginalDestination(Register),
    /// Loads the port the connection was made to.
    OriginalPort(Register),
    /// Holds when the connection's destination was translated; uses the first register.
    Translated,
    /// Holds when the first register has this value.
    Equal([u8; 4]),
    /// Loads a random number below another.
    Random(u32, Register),
    /// Holds when the set has the key that begins in the first register.
    In(&'static str),
    /// Loads the value of the key.
    Find(String, Register, Register),
    /// Loads the value of the key, a number, so that it can be part of another key; uses the last register.
    FindPart(String, Register, Register, Register),
    /// Goes to the chain that the map has for the key that begins in the first register.
    GotoBy(&'static str),
    /// Goes to a chain.
    Goto(String),
    /// Forgets the key's value (key, value).
    Forget(&'static str, Register, Register),
    /// Keeps the value by the key for some milliseconds from now on (key, value).
    Keep(&'static str, Register, Register, u64),
    /// Translates the destination to the address and port in these registers.
    Translate(Register, Register),
    /// Translates the source to this host's address.
    Masquerade,
    /// Answers that nobody listens, as TCP does.
    Reset,
    /// Answers that nobody listens, as IP does.
    Unreachable,
    /// Holds when the address in the first register is in the network with this prefix length; changes the register.
    Within(IpAddr, u8),
    /// Keeps only so many leading bits of the address in the first register.
    Network(u8),
    /// Holds when the packet came in by an interface whose name begins so; uses the first four registers.
    FromInterfaces(String),
    /// The opposite of [`Self::FromInterfaces`]. It also holds for this host's own packets.
    NotFromInterfaces(String),
    /// Holds when the packet came in by the interface of this name; uses the first four registers.
    FromInterface(String),
    /// Holds when the packet leaves by the interface of this name; uses the first four registers.
    ToInterface(String),
    /// Holds for a VXLAN packet to this port with this network identifier; uses the first register.
    Vxlan(u16, u32),
    /// Holds when no route leads to the packet's source by the interface that it came in by; uses the first register.
    Spoofed,
    /// Holds when the destination is an address of this host; uses the first register.
    ToThisHost,
    /// Holds when the source is an address of this host; uses the first register.
    FromThisHost,
    /// Holds when the packet is part of an established connection, or related to one; uses the first register.
    Established,
    /// Sets these bits in the packet's mark; uses the first register.
    Mark(u32),
    /// Exempts the packet from connection tracking, and so from NAT.
    Untrack,
    /// Ends this chain; chains of other tables still see the packet.
    Accept,
    /// Discards the packet.
    Drop,
    /// Holds for packets of this IP version; uses the first register.
    Version(Family),
    /// As [`Self::In`], for a set whose name is computed.
    InSet(String),
    /// Loads the name of the interface that the packet came in by, into four registers.
    InputName(Register),
    /// Loads the name of the interface that the packet leaves by, into four registers.
    OutputName(Register),
    /// Holds for this transport protocol; uses the first register.
    IsProtocol(u8),
    /// Holds when the destination port is in this range, both ends included; uses the first register.
    Ports(u16, u16),
    /// Holds for IPv6 neighbour solicitations and advertisements; uses the first register.
    NeighbourDiscovery,
    /// Calls a chain, and goes on with the next rule if that gives no verdict.
    Jump(String),
    /// Counts packets and bytes.
    Count,
    /// Holds when the packet leaves by an interface whose name begins so; uses the first four registers.
    ToInterfaces(String),
    /// Holds when the packet's mark has one of these bits; uses the first register.
    Marked(u32),
    /// Translates the source to this address; uses the first four registers. Unlike a masqueraded connection, it survives a change
    /// of the interface that it leaves by.
    TranslateSource(IpAddr),
    /// Lowers the maximum segment size in a TCP SYN to what the route can carry; uses the first register.
    ClampSegmentSize,
}

impl Step {
    pub(super) fn write(&self, message: &mut Message, family: Family) {
        let either = |v4: u32, v6: u32| if family == Family::V4 { v4 } else { v6 };
        match self {
            Self::Source(to) => payload(message, 1, either(12, 8), either(4, 16), *to),
            Self::Destination(to) => payload(message, 1, either(16, 24), either(4, 16), *to),
            Self::Port(to) => payload(message, 2, 2, 2, *to),
            Self::Protocol(to) => meta(message, 16, *to),
            Self::OriginalDestination(to) => connection(message, either(20, 22), true, *to),
            Self::OriginalPort(to) => connection(message, 12, true, *to),
            Self::Translated => connection_has(message, 2, DESTINATION_NAT),
            Self::Equal(value) => compare(message, EQUAL, value),
            Self::Random(below, to) => numeric(message, "numgen", &[(1, to.number()), (2, *below), (3, 1)]),
            Self::In(set) => lookup(message, set, FIRST, None),
            Self::InSet(set) => lookup(message, set, FIRST, None),
            Self::Find(map, key, to) => lookup(message, map, *key, Some(to.number())),
            Self::FindPart(map, key, to, spare) => find_part(message, map, *key, *to, *spare),
            Self::GotoBy(map) => lookup(message, map, FIRST, Some(0)),
            Self::Goto(chain) => enter(message, GOTO, chain),
            Self::Jump(chain) => enter(message, JUMP, chain),
            Self::Forget(map, key, value) => learn(message, map, 2, *key, *value, None),
            Self::Keep(map, key, value, milliseconds) => learn(message, map, 1, *key, *value, Some(*milliseconds)),
            Self::Translate(address, port) => translate(message, family, *address, *port),
            Self::Masquerade => numeric(message, "masq", &[(1, RANDOM_PORT)]),
            Self::Reset => reject(message, 1, 0),
            // The code for "port unreachable".
            Self::Unreachable => reject(message, 0, if family == Family::V4 { 3 } else { 4 }),
            Self::Within(network, prefix) => {
                keep_prefix(message, Family::of(*network), *prefix);
                compare(message, EQUAL, &octets(*network));
            }
            Self::Network(prefix) => keep_prefix(message, family, *prefix),
            Self::FromInterfaces(prefix) => meta_is(message, INPUT_NAME, prefix.as_bytes()),
            Self::NotFromInterfaces(prefix) => {
                meta(message, INPUT_NAME, FIRST);
                compare(message, UNEQUAL, prefix.as_bytes());
            }
            Self::FromInterface(name) => meta_is(message, INPUT_NAME, format!("{name:\0<16}").as_bytes()),
            Self::ToInterface(name) => meta_is(message, OUTPUT_NAME, format!("{name:\0<16}").as_bytes()),
            Self::Vxlan(port, identifier) => vxlan(message, *port, *identifier),
            // The output interface (1) for the source address (1) and the input interface (8); 0 without a route.
            Self::Spoofed => route(message, 1, 1 | 8, 0),
            // The type (3) of the destination address (2) or the source address (1) is `RTN_LOCAL`.
            Self::ToThisHost => route(message, 3, 2, 2),
            Self::FromThisHost => route(message, 3, 1, 2),
            // The state (0) is established (2) or related (4).
            Self::Established => connection_has(message, 0, 2 | 4),
            Self::Mark(bits) => {
                meta(message, MARK, FIRST);
                bitwise(message, &(!bits).to_ne_bytes(), &bits.to_ne_bytes());
                set_mark(message, FIRST);
            }
            Self::Untrack => expression(message, "notrack", |_| {}),
            Self::Accept => decide(message, ACCEPT),
            Self::Drop => decide(message, DROP),
            Self::Version(version) => meta_is(message, 15, &[family_number(*version)]),
            Self::InputName(to) => meta(message, INPUT_NAME, *to),
            Self::OutputName(to) => meta(message, OUTPUT_NAME, *to),
            Self::IsProtocol(protocol) => meta_is(message, 16, &[*protocol]),
            Self::Ports(first, last) => transport_between(message, 2, &first.to_be_bytes(), &last.to_be_bytes()),
            Self::NeighbourDiscovery => {
                meta_is(message, 16, &[ICMPV6]);
                transport_between(message, 0, &[135], &[136]);
            }
            Self::Count => expression(message, "counter", |_| {}),
            Self::ToInterfaces(prefix) => meta_is(message, OUTPUT_NAME, prefix.as_bytes()),
            Self::Marked(bits) => marked(message, *bits),
            Self::TranslateSource(address) => translate_source(message, *address),
            Self::ClampSegmentSize => clamp_segment_size(message),
        }
    }
}

fn expression(message: &mut Message, name: &str, fill: impl FnOnce(&mut Message)) {
    message.nested(1, |message| {
        message.text(1, name);
        message.nested(2, fill);
    });
}

/// An expression whose attributes are all numbers.
fn numeric(message: &mut Message, name: &str, attributes: &[(u16, u32)]) {
    expression(message, name, |message| message.numbers(attributes));
}

/// Bytes of the packet, from the header of the network (1) or of the transport (2).
fn payload(message: &mut Message, base: u32, offset: u32, length: u32, to: Register) {
    numeric(message, "payload", &[(1, to.number()), (2, base), (3, offset), (4, length)]);
}

/// Something the kernel knows of the packet.
fn meta(message: &mut Message, key: u32, to: Register) {
    numeric(message, "meta", &[(1, to.number()), (2, key)]);
}

/// Something of the connection, in its original direction where it has two.
fn connection(message: &mut Message, key: u32, directed: bool, to: Register) {
    expression(message, "ct", |message| {
        message.number(1, to.number());
        message.number(2, key);
        if directed {
            message.put(3, &[0]);
        }
    });
}

/// Holds when a property of the connection has one of these bits.
fn connection_has(message: &mut Message, key: u32, bits: u32) {
    connection(message, key, false, FIRST);
    bitwise(message, &bits.to_ne_bytes(), &[0; 4]);
    compare(message, UNEQUAL, &[0; 4]);
}

/// `first = (first & mask) ^ xor`, in the first register.
fn bitwise(message: &mut Message, mask: &[u8], xor: &[u8]) {
    expression(message, "bitwise", |message| {
        message.number(1, FIRST.number());
        message.number(2, FIRST.number());
        message.number(3, u32::try_from(mask.len()).expect("a mask is no longer than an address"));
        message.nested(4, |message| message.put(1, mask));
        message.nested(5, |message| message.put(1, xor));
    });
}

fn compare(message: &mut Message, operation: u32, value: &[u8]) {
    expression(message, "cmp", |message| {
        message.number(1, FIRST.number());
        message.number(2, operation);
        message.nested(3, |message| message.put(1, value));
    });
}

/// Holds when a property of the packet begins with these bytes.
fn meta_is(message: &mut Message, key: u32, value: &[u8]) {
    meta(message, key, FIRST);
    compare(message, EQUAL, value);
}

/// Holds when a field of the transport header is in a range, both ends included.
fn transport_between(message: &mut Message, offset: u32, first: &[u8], last: &[u8]) {
    payload(message, 2, offset, u32::try_from(first.len()).expect("a field is short"), FIRST);
    if first == last {
        compare(message, EQUAL, first);
    } else {
        compare(message, AT_LEAST, first);
        compare(message, AT_MOST, last);
    }
}

fn keep_prefix(message: &mut Message, family: Family, prefix: u8) {
    let length = 4 * usize::from(family.registers());
    let mask = (!u128::MAX.checked_shr(u32::from(prefix)).unwrap_or(0)).to_be_bytes();
    bitwise(message, &mask[..length], &[0; 16][..length]);
}

fn translate(message: &mut Message, family: Family, address: Register, port: Register) {
    let family = family_number(family).into();
    numeric(message, "nat", &[(1, 1), (2, family), (3, address.number()), (5, port.number())]);
}

fn translate_source(message: &mut Message, address: IpAddr) {
    expression(message, "immediate", |message| {
        message.number(1, FIRST.number());
        message.nested(2, |message| message.put(1, &octets(address)));
    });
    let family = family_number(Family::of(address)).into();
    numeric(message, "nat", &[(1, 0), (2, family), (3, FIRST.number()), (7, RANDOM_PORT)]);
}

fn marked(message: &mut Message, bits: u32) {
    meta(message, MARK, FIRST);
    bitwise(message, &bits.to_ne_bytes(), &[0; 4]);
    compare(message, UNEQUAL, &[0; 4]);
}

/// `tcp flags syn tcp option maxseg size set rt mtu`. The kernel never raises the value.
fn clamp_segment_size(message: &mut Message) {
    meta_is(message, 16, &[TCP]);
    payload(message, 2, 13, 1, FIRST);
    bitwise(message, &[2], &[0]);
    compare(message, UNEQUAL, &[0]);
    // The route's segment size (3), in the network's byte order (1), into the two bytes at offset 2 of TCP's (1) option 2.
    numeric(message, "rt", &[(1, FIRST.number()), (2, 3)]);
    numeric(message, "byteorder", &[(1, FIRST.number()), (2, FIRST.number()), (3, 1), (4, 2), (5, 2)]);
    expression(message, "exthdr", |message| {
        message.put(2, &[2]);
        message.numbers(&[(3, 2), (4, 2), (6, 1), (7, FIRST.number())]);
    });
}

/// Goes to a chain, or calls it.
fn enter(message: &mut Message, code: i32, chain: &str) {
    expression(message, "immediate", |message| {
        message.number(1, 0);
        message.nested(2, |message| chain_verdict(message, code, chain));
    });
}

/// The identifier is the 24 bits that follow the UDP header and VXLAN's flags.
fn vxlan(message: &mut Message, port: u16, identifier: u32) {
    meta_is(message, 16, &[UDP]);
    payload(message, 2, 2, 2, FIRST);
    compare(message, EQUAL, &port.to_be_bytes());
    payload(message, 2, 12, 3, FIRST);
    compare(message, EQUAL, &identifier.to_be_bytes()[1..]);
}

/// Holds when a lookup in the routing table has the expected result.
fn route(message: &mut Message, result: u32, flags: u32, expected: u32) {
    numeric(message, "fib", &[(1, FIRST.number()), (2, result), (3, flags)]);
    compare(message, EQUAL, &expected.to_ne_bytes());
}

fn set_mark(message: &mut Message, from: Register) {
    numeric(message, "meta", &[(2, MARK), (3, from.number())]);
}

fn decide(message: &mut Message, code: u32) {
    expression(message, "immediate", |message| {
        message.number(1, 0);
        message.nested(2, |message| message.nested(2, |message| message.number(1, code)));
    });
}

fn lookup(message: &mut Message, set: &str, key: Register, to: Option<u32>) {
    expression(message, "lookup", |message| {
        message.text(1, set);
        message.number(2, key.number());
        if let Some(to) = to {
            message.number(3, to);
        }
    });
}

/// `nft list` aborts at a key with a value that was looked up by a key of several parts: it has no length for that. So it gets
/// to see the packet's mark: the value goes through the mark, which is afterwards what it was.
fn find_part(message: &mut Message, map: &str, key: Register, to: Register, spare: Register) {
    meta(message, MARK, spare);
    lookup(message, map, key, Some(to.number()));
    set_mark(message, to);
    meta(message, MARK, to);
    set_mark(message, spare);
}

/// Changes a map out of a rule: updates (1) or deletes (2) an element.
fn learn(message: &mut Message, map: &str, operation: u32, key: Register, value: Register, timeout: Option<u64>) {
    expression(message, "dynset", |message| {
        message.text(1, map);
        message.numbers(&[(3, operation), (4, key.number()), (5, value.number())]);
        if let Some(milliseconds) = timeout {
            message.put(6, &milliseconds.to_be_bytes());
        }
    });
}

fn reject(message: &mut Message, kind: u32, code: u8) {
    expression(message, "reject", |message| {
        message.number(1, kind);
        message.put(2, &[code]);
    });
}

/// The verdict to go to a chain.
pub(super) fn verdict(message: &mut Message, chain: &str) {
    chain_verdict(message, GOTO, chain);
}

fn chain_verdict(message: &mut Message, code: i32, chain: &str) {
    message.nested(2, |message| {
        message.put(1, &code.to_be_bytes());
        message.text(2, chain);
    });
}

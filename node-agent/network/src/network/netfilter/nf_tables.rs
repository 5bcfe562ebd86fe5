//! Transactions of nf_tables: tables, chains, rules, and sets with their elements.
//!
//! Numbers of message kinds and attributes are those of `linux/netfilter/nf_tables.h`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use super::message::{Message, flags};
use super::{Family, SUBSYSTEM, Socket, octets};

mod inspect;
mod step;

pub(crate) use inspect::Chain;
use step::verdict;
pub(crate) use step::{Register, Step};

const NF_TABLES: u16 = 10;
/// `NFPROTO_INET`: a table for both IP versions.
const INET: u8 = 1;
const IPV4: u8 = 2;
const IPV6: u8 = 10;
/// Opens and ends a transaction (`NFNL_MSG_BATCH_BEGIN`, `NFNL_MSG_BATCH_END`).
const BATCH_BEGIN: u16 = 0x10;
const BATCH_END: u16 = 0x11;
/// A message's list of elements has a length of 16 bits; an element is well below 160 bytes.
const ELEMENTS_MAX: usize = 400;

const NEW_TABLE: u16 = 0;
const GET_TABLE: u16 = 1;
const DELETE_TABLE: u16 = 2;
const NEW_CHAIN: u16 = 3;
const DELETE_CHAIN: u16 = 5;
const NEW_RULE: u16 = 6;
const NEW_SET: u16 = 9;
const DELETE_SET: u16 = 11;
const NEW_ELEMENTS: u16 = 12;
const DELETE_ELEMENTS: u16 = 14;

/// Flags of a set: it holds ranges, it has values, its elements expire, rules add to it.
const SET_INTERVAL: u32 = 0x4;
const SET_MAP: u32 = 0x8;
const SET_TIMEOUT: u32 = 0x10;
const SET_EVAL: u32 = 0x20;
/// The type of values that are verdicts.
const VERDICT: u32 = 0xffff_ff00;

/// `NFPROTO_IPV4` or `NFPROTO_IPV6`.
pub(super) fn family_number(family: Family) -> u8 {
    if family == Family::V4 { IPV4 } else { IPV6 }
}

/// What a part of a key is; `nft list` shows it so.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    /// An address of the transaction's IP version.
    Address,
    /// The name of an interface, padded with zeros to 16 bytes.
    Interface,
    /// The number of a transport protocol.
    Protocol,
    /// A port.
    Port,
    /// A number of the machine's byte order; `nft` knows how long a packet's mark is, but not a mere integer.
    Number,
}

impl Part {
    /// `nft`'s number of the type, and the bytes that it occupies in a key.
    fn layout(self, family: Family) -> (u32, u32) {
        match self {
            Self::Address if family == Family::V4 => (7, 4),
            Self::Address => (8, 16),
            Self::Interface => (41, 16),
            Self::Protocol => (12, 4),
            Self::Port => (13, 4),
            Self::Number => (19, 4),
        }
    }
}

/// The type of a key of several parts, and its length in bytes.
fn concatenated(parts: &[Part], family: Family) -> (u32, u32) {
    let layouts = parts.iter().map(|part| part.layout(family));
    layouts.fold((0, 0), |(kind, length), (number, bytes)| (kind << 6 | number, length + bytes))
}

/// What a set holds beside keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Values {
    /// Nothing.
    None,
    /// Nothing, and the keys are ranges of addresses: see [`Batch::add_ranges`].
    Ranges,
    /// A chain to go to.
    Chains,
    /// These parts.
    Parts(&'static [Part]),
    /// These parts, put in by rules, until they expire; the set takes so many.
    Learned(&'static [Part], u32),
}

/// The value of an element.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Value {
    /// None: the element of a set.
    None,
    /// None, and the key is the first after a range.
    End,
    /// The chain to go to.
    Goto(String),
    /// Bytes.
    Bytes(Vec<u8>),
}

/// Where a base chain is called.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hook {
    /// What comes in, before it is routed.
    Prerouting,
    /// What this host sends.
    Output,
    /// What leaves.
    Postrouting,
    /// Every packet that comes in, before connection tracking.
    Raw,
    /// Every packet that this host sends, before connection tracking.
    RawOutput,
    /// Every packet for this host, before the filter table of iptables.
    Input,
    /// Every packet that is forwarded, before the filter table of iptables.
    Forward,
    /// Every packet that this host sends, after its destination is translated.
    FilterOutput,
    /// As [`Self::Prerouting`], for connections that it did not translate.
    LatePrerouting,
    /// As [`Self::Output`], for connections that it did not translate.
    LateOutput,
    /// As [`Self::Postrouting`], but before it.
    EarlyPostrouting,
    /// Every packet that leaves, after its source is translated.
    Leaving,
}

impl Hook {
    /// The hook's number, and the chain's priority and type.
    fn place(self) -> (u32, i32, &'static str) {
        match self {
            Self::Prerouting => (0, -100, "nat"),
            Self::Output => (3, -100, "nat"),
            Self::Postrouting => (4, 100, "nat"),
            Self::Raw => (0, -300, "filter"),
            Self::RawOutput => (3, -300, "filter"),
            Self::Input => (1, -1, "filter"),
            Self::Forward => (2, -1, "filter"),
            Self::FilterOutput => (3, -1, "filter"),
            Self::LatePrerouting => (0, -99, "nat"),
            Self::LateOutput => (3, -99, "nat"),
            Self::EarlyPostrouting => (4, 99, "nat"),
            Self::Leaving => (4, 110, "filter"),
        }
    }
}

/// A transaction about one table: all of it is done at once, or nothing.
#[derive(Debug)]
pub(crate) struct Batch {
    /// The table's family.
    family: u8,
    /// The IP version of the addresses in sets and rules.
    version: Family,
    table: String,
    messages: Vec<Message>,
    sets: u32,
    /// How many rules it adds, and how many elements to each set.
    rules: usize,
    element_counts: BTreeMap<String, usize>,
    /// See [`Self::expect_exactly`].
    exact_keys: BTreeMap<String, BTreeSet<Vec<u8>>>,
}

impl Batch {
    /// An empty transaction about an IPv4 table.
    pub(crate) fn new(table: &str) -> Self {
        Self::of(Family::V4, table)
    }

    /// An empty transaction about a table of this IP version.
    pub(crate) fn of(version: Family, table: &str) -> Self {
        Self {
            family: family_number(version),
            version,
            table: table.to_owned(),
            messages: vec![Message::new(BATCH_BEGIN, 0, 0, NF_TABLES)],
            sets: 0,
            rules: 0,
            element_counts: BTreeMap::new(),
            exact_keys: BTreeMap::new(),
        }
    }

    /// An empty transaction about a table that sees both IP versions. Addresses are IPv4 addresses, except in
    /// [`Self::add_set_for`] and [`Self::add_rule_for`].
    pub(crate) fn inet(table: &str) -> Self {
        Self { family: INET, ..Self::new(table) }
    }

    /// Whether it changes nothing. The kernel does not respond to such a transaction.
    pub(crate) fn is_empty(&self) -> bool {
        self.messages.len() == 1
    }

    /// Empties the table, or makes it.
    pub(crate) fn renew_table(&mut self) {
        self.discard_table();
        self.add(NEW_TABLE, flags::CREATE, |_| {});
    }

    /// Removes the table if it exists.
    pub(crate) fn discard_table(&mut self) {
        // Deleting one that is not there would fail; making one that is there does not.
        self.add(NEW_TABLE, flags::CREATE, |_| {});
        self.delete_table();
    }

    /// Removes the table.
    pub(crate) fn delete_table(&mut self) {
        self.add(DELETE_TABLE, 0, |_| {});
    }

    /// Makes a chain that the kernel calls.
    pub(crate) fn add_base_chain(&mut self, name: &str, hook: Hook) {
        let (number, priority, kind) = hook.place();
        self.add(NEW_CHAIN, flags::CREATE, |message| {
            message.text(3, name);
            message.nested(4, |message| {
                message.number(1, number);
                message.put(2, &priority.to_be_bytes());
            });
            message.text(7, kind);
        });
    }

    /// Makes a chain that others go to.
    pub(crate) fn add_chain(&mut self, name: &str) {
        self.add(NEW_CHAIN, flags::CREATE, |message| message.text(3, name));
    }

    /// Removes a chain with its rules.
    pub(crate) fn delete_chain(&mut self, name: &str) {
        self.add(DELETE_CHAIN, 0, |message| message.text(3, name));
    }

    /// Appends a rule to a chain.
    pub(crate) fn add_rule(&mut self, chain: &str, steps: &[Step]) {
        self.rule(self.version, chain, steps);
    }

    /// Appends a rule for the packets of one IP version to a chain of an `inet` table.
    pub(crate) fn add_rule_for(&mut self, version: Family, chain: &str, steps: &[Step]) {
        self.rule(version, chain, &[&[Step::Version(version)], steps].concat());
    }

    fn rule(&mut self, version: Family, chain: &str, steps: &[Step]) {
        self.rules += 1;
        self.add(NEW_RULE, flags::CREATE | flags::APPEND, |message| {
            message.text(2, chain);
            message.nested(4, |message| steps.iter().for_each(|step| step.write(message, version)));
        });
    }

    /// Makes a set or a map.
    pub(crate) fn add_set(&mut self, name: &str, key: &[Part], values: &Values) {
        self.add_set_for(self.version, name, key, values);
    }

    /// Makes a set or a map with addresses of this IP version.
    pub(crate) fn add_set_for(&mut self, version: Family, name: &str, key: &[Part], values: &Values) {
        self.sets += 1;
        let id = self.sets;
        let (key_type, key_length) = concatenated(key, version);
        self.add(NEW_SET, flags::CREATE, |message| {
            message.text(2, name);
            message.number(3, values.flags());
            message.number(4, key_type);
            message.number(5, key_length);
            match values {
                Values::None | Values::Ranges => {}
                Values::Chains => message.number(6, VERDICT),
                Values::Parts(parts) | Values::Learned(parts, _) => {
                    let (data_type, data_length) = concatenated(parts, version);
                    message.number(6, data_type);
                    message.number(7, data_length);
                }
            }
            if let Values::Learned(_, size) = values {
                message.nested(9, |message| message.number(1, *size));
            }
            message.number(10, id);
            // A note for `nft list`, which would otherwise print the name backwards: the key is in the host's byte order.
            if key == [Part::Interface] {
                message.put(13, &[[0, 4].as_slice(), &1_u32.to_ne_bytes()].concat());
            }
        });
    }

    /// Removes a set that no rule names.
    pub(crate) fn delete_set(&mut self, name: &str) {
        self.add(DELETE_SET, 0, |message| message.text(2, name));
    }

    /// Adds elements to a set.
    pub(crate) fn add_elements(&mut self, set: &str, elements: &[(&[u8], &Value)]) {
        *self.element_counts.entry(set.to_owned()).or_default() += elements.len();
        for some in elements.chunks(ELEMENTS_MAX) {
            self.elements(NEW_ELEMENTS, flags::CREATE, set, some.iter().copied());
        }
    }

    /// Adds keys to a set of [`Values::None`].
    pub(crate) fn add_keys(&mut self, set: &str, keys: &[Vec<u8>]) {
        self.add_elements(set, &Vec::from_iter(keys.iter().map(|key| (key.as_slice(), &Value::None))));
    }

    /// Adds ranges, each given by its first and last address, to a set of [`Values::Ranges`]. They must not overlap.
    pub(crate) fn add_ranges(&mut self, set: &str, ranges: &[(IpAddr, IpAddr)]) {
        let mut bounds = Vec::new();
        for (first, last) in ranges {
            bounds.push((octets(*first), Value::None));
            let after = match last {
                IpAddr::V4(last) => last.to_bits().checked_add(1).map(|bits| bits.to_be_bytes().to_vec()),
                IpAddr::V6(last) => last.to_bits().checked_add(1).map(|bits| bits.to_be_bytes().to_vec()),
            };
            // A range that includes the highest address has no end.
            bounds.extend(after.map(|after| (after, Value::End)));
        }
        self.add_elements(set, &bounds.iter().map(|(key, value)| (key.as_slice(), value)).collect::<Vec<_>>());
    }

    /// Removes elements from a set.
    pub(crate) fn delete_elements(&mut self, set: &str, keys: &[impl AsRef<[u8]>]) {
        for some in keys.chunks(ELEMENTS_MAX) {
            self.elements(DELETE_ELEMENTS, 0, set, some.iter().map(|key| (key.as_ref(), &Value::None)));
        }
    }

    fn elements<'a>(
        &mut self,
        kind: u16,
        flags: u16,
        set: &str,
        elements: impl Iterator<Item = (&'a [u8], &'a Value)>,
    ) {
        self.add(kind, flags, |message| {
            message.text(2, set);
            message.nested(3, |message| {
                for (key, value) in elements {
                    message.nested(1, |message| {
                        message.nested(1, |message| message.put(1, key));
                        match value {
                            Value::None => {}
                            Value::End => message.number(3, 1),
                            Value::Goto(chain) => message.nested(2, |message| verdict(message, chain)),
                            Value::Bytes(bytes) => message.nested(2, |message| message.put(1, bytes)),
                        }
                    });
                }
            });
        });
    }

    /// A message about the table; its name is the first attribute of all of them.
    fn add(&mut self, kind: u16, flags: u16, fill: impl FnOnce(&mut Message)) {
        let mut message = Message::new(NF_TABLES << SUBSYSTEM | kind, flags, self.family, 0);
        message.text(1, &self.table);
        fill(&mut message);
        self.messages.push(message);
    }
}

impl Values {
    fn flags(&self) -> u32 {
        match self {
            Self::None => 0,
            Self::Ranges => SET_INTERVAL,
            Self::Chains | Self::Parts(_) => SET_MAP,
            Self::Learned(..) => SET_MAP | SET_TIMEOUT | SET_EVAL,
        }
    }
}

impl Socket {
    /// Does a transaction, or nothing of it.
    pub(crate) fn commit(&mut self, batch: Batch) -> io::Result<()> {
        let mut messages = batch.messages;
        // An error comes by itself; that all went well only where it was asked for.
        if let Some(last) = messages.pop() {
            messages.push(last.acknowledged());
        }
        messages.push(Message::new(BATCH_END, 0, 0, NF_TABLES));
        let answers = self.request(messages)?;
        if answers.is_empty() {
            return Err(io::Error::other("the kernel did not respond to a transaction"));
        }
        Ok(())
    }

    /// Whether there is such an IPv4 table.
    pub(crate) fn has_table(&mut self, name: &str) -> io::Result<bool> {
        self.has_table_in(Family::V4, name)
    }

    /// Whether there is such a table of this IP version.
    pub(crate) fn has_table_in(&mut self, family: Family, name: &str) -> io::Result<bool> {
        let mut message = Message::new(NF_TABLES << SUBSYSTEM | GET_TABLE, flags::ACK, family_number(family), 0);
        message.text(1, name);
        match self.request(vec![message]) {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }
}

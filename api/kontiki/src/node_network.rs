//! What the cluster and its nodes say about the network between nodes: one ConfigMap, and the annotations of each Node.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use apimachinery::view::{View as _, core::v1::Node};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Where a master lists the ranges that pod CIDRs are taken from.
pub const POD_RANGES_PATH: &str = "/kontiki/v1/pod-ranges";

/// The namespace of the ConfigMap that holds the [`Setting`].
pub const NAMESPACE: &str = "kube-system";
/// Its name.
pub const CONFIG_MAP: &str = "kontiki-network";
/// Its entry for [`Setting::encryption`].
pub const ENCRYPTION: &str = "encryption";
/// Its entry for [`Setting::key_generation`].
pub const KEY_GENERATION: &str = "key-generation";
/// The annotation that holds a node's [`Record`], as JSON. Other nodes see it.
pub const RECORD: &str = "kontiki.io/network";
/// The annotation that holds a node's [`Report`], as JSON. Other nodes do not see it.
pub const REPORT: &str = "kontiki.io/paths";
/// The annotation in which a node names its own addresses, with a comma between them, while a cloud controller writes its status.
pub const PROVIDED_ADDRESSES: &str = "alpha.kubernetes.io/provided-node-ip";
/// The default of [`Record::port`].
pub const DEFAULT_PORT: u16 = 51830;
/// The highest [`Record::port`]: a node uses the three that follow it too.
pub const PORT_MAX: u16 = u16::MAX - 3;
/// The longest text of a [`Record`].
pub const RECORD_BYTES_MAX: usize = 1024;
/// A [`Paths`] names at most so many nodes.
pub const NAMES_MAX: usize = 16;

/// The addresses at which a node's agent is reached, the primary one first.
///
/// `provided` is the annotation [`PROVIDED_ADDRESSES`], and `listed` are the types and addresses of the status. The annotation
/// prevails in each family that it names: a cloud controller may list that address as external, and another as internal.
pub fn agent_addresses<'a>(
    provided: Option<&str>,
    listed: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Vec<IpAddr> {
    let named = provided.unwrap_or_default().split(',').take(2);
    let own: Vec<IpAddr> = named.filter_map(|text| text.parse().ok()).collect();
    let internal = listed.into_iter().filter(|(kind, _)| *kind == "InternalIP");
    let internal = internal.filter_map(|(_, text)| text.parse::<IpAddr>().ok());
    let further = internal.filter(|address| own.iter().all(|own| own.is_ipv4() != address.is_ipv4()));
    own.iter().copied().chain(further).collect()
}

/// The first of the [`agent_addresses`] of a Node in JSON.
pub fn agent_address(node: &Value) -> Option<IpAddr> {
    let node = Node::of(node);
    let listed = node.status().addresses().iter().map(|entry| (entry.type_(), entry.address()));
    agent_addresses(node.metadata().annotations().get(PROVIDED_ADDRESSES), listed).first().copied()
}

/// The cluster's setting. A missing ConfigMap or entry means the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Setting {
    /// Which pod traffic between nodes is encrypted.
    pub encryption: Encryption,
    /// Each node replaces its key when this grows.
    pub key_generation: u64,
}

/// Which pod traffic between nodes goes through WireGuard.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Encryption {
    /// That of nodes with a public address, and that which crosses NAT.
    #[default]
    Auto,
    /// All. Nodes neither send nor accept any other.
    Always,
}

impl Encryption {
    /// As the ConfigMap spells it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Always => "always",
        }
    }
}

impl FromStr for Encryption {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = [Self::Auto, Self::Always].into_iter().find(|value| value.as_str() == text);
        known.ok_or_else(|| format!("{ENCRYPTION} is {text:?}: use \"always\", or \"auto\" to encrypt only across NAT and at public addresses"))
    }
}

impl Setting {
    /// Reads the ConfigMap's data. The error names the fix.
    pub fn parse<'a>(data: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Self, String> {
        let mut setting = Self::default();
        for (key, value) in data {
            match key {
                ENCRYPTION => setting.encryption = value.parse()?,
                KEY_GENERATION => {
                    let why = |_| format!("{key} is {value:?}: use a whole number, or `kontiki rotate wireguard-keys`");
                    setting.key_generation = value.parse().map_err(why)?;
                }
                _ => return Err(format!("{key:?} is no setting: use {ENCRYPTION} and {KEY_GENERATION}")),
            }
        }
        Ok(setting)
    }
}

/// How other nodes reach a node. Every agent that can use WireGuard publishes one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The UDP port of keys of an even generation. Those of an odd one have the next port.
    pub port: u16,
    /// The address that the masters see the node at, if it is none of its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nat: Option<IpAddr>,
    /// The node is not behind NAT, but the masters are: it reaches them only at their external addresses.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outside: bool,
    /// The address that leads to the node from outside, by `--node-external-address`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external: Option<IpAddr>,
    /// The node uses WireGuard wherever one of the two addresses is public. Agents up to 0.5 do not.
    #[serde(default, rename = "encryptsPublic", skip_serializing_if = "std::ops::Not::not")]
    pub encrypts_public: bool,
    /// None while WireGuard is not needed, and two during a rotation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<Key>,
}

/// A node's key of one generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// The [`Setting::key_generation`] that it was made for.
    pub generation: u64,
    /// Its public half.
    pub public: PublicKey,
}

impl Record {
    /// Reads the annotation. Fields of later releases are skipped.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.len() > RECORD_BYTES_MAX {
            return Err(format!("it is longer than {RECORD_BYTES_MAX} bytes"));
        }
        let record: Self = serde_json::from_str(text).map_err(|error| error.to_string())?;
        if !(1..=PORT_MAX).contains(&record.port) {
            return Err(format!("its port is not between 1 and {PORT_MAX}"));
        }
        match record.keys.as_slice() {
            [] | [_] => Ok(record),
            [one, other] if one.generation % 2 != other.generation % 2 => Ok(record),
            _ => Err("it has more than one key of an even and one of an odd generation".to_owned()),
        }
    }
}

/// A WireGuard public key. Its text is base64, as `wg` prints it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PublicKey(pub [u8; 32]);

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE64_STANDARD.encode(self.0))
    }
}

impl From<PublicKey> for String {
    fn from(key: PublicKey) -> Self {
        key.to_string()
    }
}

impl TryFrom<String> for PublicKey {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let bytes = BASE64_STANDARD.decode(text).ok().and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or("a key is 32 bytes in base64")
    }
}

/// What a node's pod traffic does at present.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The node neither sends nor accepts pod traffic in the clear.
    pub enforced: bool,
    /// `kernel` or `userspace`, while the node runs WireGuard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wireguard: Option<String>,
    /// The other nodes, by how they are reached. It is empty while the node runs no WireGuard, and all paths are clear.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<Paths>,
    /// The first [`NAMES_MAX`] nodes that get clear traffic in spite of NAT or a public address.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exposed: Vec<String>,
    /// What keeps WireGuard from working, and the fix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The nodes that are reached in the same way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Paths {
    /// How.
    pub kind: PathKind,
    /// The relay's name, for [`PathKind::Relayed`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub via: Option<String>,
    /// How many there are.
    pub count: usize,
    /// The first [`NAMES_MAX`] names.
    pub nodes: Vec<String>,
}

/// How a node's pods are reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PathKind {
    /// By a direct route or VXLAN.
    Clear,
    /// By WireGuard.
    Encrypted,
    /// By WireGuard, whose packets another node passes on without being able to read them.
    Relayed,
    /// WireGuard is needed, and the node does not respond through it.
    Down,
}

impl Paths {
    /// Groups nodes, each given with its path and relay.
    pub fn group<'a>(nodes: impl IntoIterator<Item = (&'a str, PathKind, Option<&'a str>)>) -> Vec<Self> {
        let mut groups: BTreeMap<_, Vec<&str>> = BTreeMap::new();
        for (node, kind, via) in nodes {
            groups.entry((kind, via)).or_default().push(node);
        }
        let group = |((kind, via), nodes): ((PathKind, Option<&str>), Vec<&str>)| Self {
            kind,
            via: via.map(str::to_owned),
            count: nodes.len(),
            nodes: nodes.into_iter().take(NAMES_MAX).map(str::to_owned).collect(),
        };
        groups.into_iter().map(group).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nodes_own_addresses_prevail_over_a_cloud_controllers() {
        let listed = [("ExternalIP", "192.0.2.1"), ("InternalIP", "10.0.0.1"), ("InternalIP", "fd00::1")];
        for (provided, expected) in [
            (None, "[10.0.0.1, fd00::1]"),
            (Some("rubbish"), "[10.0.0.1, fd00::1]"),
            (Some("192.0.2.1"), "[192.0.2.1, fd00::1]"),
            (Some("fd00::2,192.0.2.1"), "[fd00::2, 192.0.2.1]"),
        ] {
            assert_eq!(format!("{:?}", agent_addresses(provided, listed)), expected);
        }
    }

    #[test]
    fn a_wrong_setting_names_the_right_ones() {
        let always = Setting { encryption: Encryption::Always, key_generation: 3 };
        assert_eq!(Setting::parse([(ENCRYPTION, "always"), (KEY_GENERATION, "3")]), Ok(always));
        assert_eq!(Setting::parse([]), Ok(Setting::default()));
        for (entry, fix) in [
            ((ENCRYPTION, "true"), "\"always\""),
            ((KEY_GENERATION, "-1"), "whole number"),
            (("encrypt", "always"), "use encryption"),
        ] {
            assert!(Setting::parse([entry]).unwrap_err().contains(fix), "{entry:?}");
        }
    }

    #[test]
    fn a_record_has_at_most_one_key_for_each_port() {
        let key = |generation: u64| format!(r#"{{"generation":{generation},"public":"{}"}}"#, PublicKey([7; 32]));
        let record = |port: u32, keys: &[String]| format!(r#"{{"port":{port},"later":1,"keys":[{}]}}"#, keys.join(","));
        assert_eq!(Record::parse(&record(51830, &[key(1), key(2)])).unwrap().keys[1].public, PublicKey([7; 32]));
        let short = r#"{"generation":0,"public":"AAAA"}"#.to_owned();
        for wrong in [record(51830, &[key(0), key(2)]), record(0, &[]), record(65535, &[]), record(1, &[short])] {
            assert!(Record::parse(&wrong).is_err(), "{wrong}");
        }
    }
}

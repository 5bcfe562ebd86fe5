//! Warnings for accepted but suspicious input: deprecated names, shadowed values and ambiguous text. The messages are
//! Kubernetes', because people search for them.
//!
//! Each kind produces its warnings in [`Kind::warnings`](crate::strategy::Kind::warnings). Shared ones are here.

use std::fmt;
use std::net::IpAddr;

use apimachinery::{
    cidr::Cidr,
    names,
    quantity::Quantity,
    validation::{Path, quoted},
    value::{Map, Node, Struct},
    view::{List, View, core::v1::NodeSelectorRequirement},
};

/// Labels of nodes that have a newer name, or none.
const OLD_NODE_LABELS: [(&str, &str); 8] = [
    ("app.kubernetes.io/created-by", "deprecated since v1.19"),
    ("beta.kubernetes.io/arch", "deprecated since v1.14; use \"kubernetes.io/arch\" instead"),
    ("beta.kubernetes.io/instance-type", "deprecated since v1.17; use \"node.kubernetes.io/instance-type\" instead"),
    ("beta.kubernetes.io/os", "deprecated since v1.14; use \"kubernetes.io/os\" instead"),
    (
        "failure-domain.beta.kubernetes.io/region",
        "deprecated since v1.17; use \"topology.kubernetes.io/region\" instead",
    ),
    ("failure-domain.beta.kubernetes.io/zone", "deprecated since v1.17; use \"topology.kubernetes.io/zone\" instead"),
    ("node-role.kubernetes.io/master", "deprecated; use \"node-role.kubernetes.io/control-plane\" instead"),
    ("scheduler.alpha.kubernetes.io/preferAvoidPods", "deprecated since v1.22; use Taints and Tolerations instead"),
];
/// Sorts of volumes that no node mounts any more.
const OLD_VOLUMES: [(&str, &str); 9] = [
    ("cephfs", "deprecated in v1.28, non-functional in v1.31+"),
    ("flocker", "deprecated in v1.22, non-functional in v1.25+"),
    ("gitRepo", "deprecated in v1.11, and disabled by default in v1.33+"),
    ("glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
    ("photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+"),
    ("quobyte", "deprecated in v1.22, non-functional in v1.25+"),
    ("rbd", "deprecated in v1.28, non-functional in v1.31+"),
    ("scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
    ("storageos", "deprecated in v1.22, non-functional in v1.25+"),
];

fn find(table: &[(&str, &'static str)], name: &str) -> Option<&'static str> {
    table.iter().find(|(known, _)| *known == name).map(|(_, why)| *why)
}

/// All warnings about an object, in the order in which they were found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Warnings(Vec<String>);

impl Warnings {
    /// Says something about the object.
    pub fn say(&mut self, text: impl Into<String>) {
        // A response has room for 4 KiB of them.
        if self.0.len() < 1000 {
            self.0.push(apimachinery::size::clip(&text.into(), 8192).to_owned());
        }
    }

    /// Says something about a field.
    pub fn at(&mut self, path: &Path<'_>, text: impl fmt::Display) {
        self.say(format!("{path}: {text}"));
    }

    /// The annotations of `table` that an object still has.
    pub(crate) fn annotations(&mut self, annotations: Option<&Map>, table: &[(&str, &str)], metadata: &Path<'_>) {
        for (key, why) in table {
            if annotations.is_some_and(|annotations| annotations.get(key).is_some()) {
                self.at(&metadata.field("annotations").key(key), why);
            }
        }
    }

    /// Old labels of nodes as the keys of a map.
    pub(crate) fn node_labels(&mut self, labels: Option<&Map>, path: &Path<'_>) {
        for (key, _) in labels.into_iter().flat_map(Map::iter) {
            if let Some(why) = find(&OLD_NODE_LABELS, key) {
                self.at(&path.key(key), why);
            }
        }
    }

    /// An old label of nodes in a field.
    pub(crate) fn node_label(&mut self, key: &str, path: &Path<'_>) {
        if let Some(why) = find(&OLD_NODE_LABELS, key) {
            self.at(path, format_args!("{key} is {why}"));
        }
    }

    /// Old labels of nodes in the expressions of a selector.
    pub(crate) fn node_expressions<'a>(&mut self, expressions: List<'a, impl View<'a>>, path: &Path<'_>) {
        for (index, expression) in expressions.iter().enumerate() {
            self.node_label(NodeSelectorRequirement::like(expression).key(), &path.index(index).field("key"));
        }
    }

    /// Sources of a volume that are no more.
    pub(crate) fn volume(&mut self, volume: &Struct, path: &Path<'_>) {
        for (field, _) in volume.iter() {
            if let Some(why) = find(&OLD_VOLUMES, field.name) {
                self.at(&path.field(field.name), why);
            }
        }
    }

    /// Amounts of bytes that are no whole number.
    pub(crate) fn whole_bytes(&mut self, amounts: Option<&Map>, resources: &[&str], path: &Path<'_>) {
        for resource in resources {
            let Some(amount) = amounts.and_then(|amounts| amounts.get(resource)).and_then(Node::as_str) else {
                continue;
            };
            if amount.parse::<Quantity>().is_ok_and(|amount| amount.milli_value() % 1000 != 0) {
                let why = format!("fractional byte value {} is invalid, must be an integer", quoted(amount));
                self.at(&path.key(resource), why);
            }
        }
    }

    /// An address in another form than the usual one, by which others may fail to find it.
    pub(crate) fn ip(&mut self, text: &str, path: &Path<'_>) {
        let Ok(address) = text.parse::<IpAddr>() else { return };
        let usual = address.to_canonical();
        let (text, wanted) = (quoted(text), quoted(&usual.to_string()));
        if usual.is_ipv4() != address.is_ipv4() {
            self.at(path, format_args!("non-standard IP address {text} is invalid: use {wanted}"));
        } else if text != wanted {
            self.at(path, format_args!("IPv6 address {text} should be in RFC 5952 canonical format ({wanted})"));
        }
    }

    /// A range that has more bits than count, or another form than the usual one.
    pub(crate) fn cidr(&mut self, text: &str, path: &Path<'_>) {
        let Some(range) = Cidr::parse(text) else { return };
        let (shown, network) = (quoted(text), quoted(&range.network().to_string()));
        if range != range.network() {
            let one = quoted(&range.single().to_string());
            self.at(
                path,
                format_args!("CIDR value {shown} is ambiguous in this context (should be {network} or {one}?)"),
            );
        } else if shown != network {
            self.at(path, format_args!("IPv6 CIDR value {shown} should be in RFC 5952 canonical format ({network})"));
        }
    }

    /// A name with dots or too many letters where it becomes part of a host's.
    pub(crate) fn host_name(&mut self, name: &str, used_in: &str) {
        let problems = names::dns1123_label(name);
        if !problems.is_empty() {
            let problems = problems.join(" ");
            self.say(format!(
                "metadata.name: this is used in {used_in}, which can result in surprising behavior; a DNS label is recommended: [{problems}]"
            ));
        }
    }
}

impl IntoIterator for Warnings {
    type Item = String;
    type IntoIter = std::vec::IntoIter<String>;
    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(say: impl Fn(&mut Warnings, &Path<'_>)) -> Vec<String> {
        let mut warnings = Warnings::default();
        say(&mut warnings, &Path::Root.field("f"));
        warnings.into_iter().collect()
    }

    #[test]
    fn addresses_have_one_form() {
        for (text, want) in [
            ("10.0.0.1", None),
            ("2001:db8::1", None),
            ("no address", None),
            (
                "2001:0db8::1",
                Some("IPv6 address \"2001:0db8::1\" should be in RFC 5952 canonical format (\"2001:db8::1\")"),
            ),
            ("::ffff:10.0.0.1", Some("non-standard IP address \"::ffff:10.0.0.1\" is invalid: use \"10.0.0.1\"")),
        ] {
            let want: Vec<String> = want.iter().map(|want| format!("f: {want}")).collect();
            assert_eq!(told(|warnings, path| warnings.ip(text, path)), want);
        }
    }

    #[test]
    fn ranges_begin_where_they_begin() {
        for (text, want) in [
            ("10.0.0.0/8", None),
            ("10.1.2.3/32", None),
            (
                "10.1.2.3/8",
                Some(
                    "CIDR value \"10.1.2.3/8\" is ambiguous in this context (should be \"10.0.0.0/8\" or \"10.1.2.3/32\"?)",
                ),
            ),
            (
                "2001:0db8::/32",
                Some("IPv6 CIDR value \"2001:0db8::/32\" should be in RFC 5952 canonical format (\"2001:db8::/32\")"),
            ),
        ] {
            let want: Vec<String> = want.iter().map(|want| format!("f: {want}")).collect();
            assert_eq!(told(|warnings, path| warnings.cidr(text, path)), want);
        }
    }

    #[test]
    fn names_that_become_host_names_are_labels() {
        assert!(told(|warnings, _| warnings.host_name("web", "Pod names and hostnames")).is_empty());
        let told = told(|warnings, _| warnings.host_name("a.b", "Pod names and hostnames"));
        assert!(told[0].starts_with("metadata.name: this is used in Pod names and hostnames, which can"), "{told:?}");
    }
}

//! What the pod network knows of each Node, and which of them it believes.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Node;
use kontiki_api::node_network::{PROVIDED_ADDRESSES, RECORD, Record, agent_addresses};

use super::cidr::Cidr;

/// By the Node's name.
pub(super) type Places = BTreeMap<String, Place>;

/// The part of a Node that routes depend on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) cidrs: Vec<Cidr>,
    /// Its agent's addresses, the primary one first.
    pub(super) addresses: Vec<IpAddr>,
    /// In Unix seconds; zero if the master does not say.
    pub(super) created: i64,
    pub(super) record: Option<Record>,
}

impl Place {
    /// `None` for simulated nodes, which have neither a pod CIDR nor an address, and come by the thousand.
    pub(super) fn of(node: &Node) -> Option<Self> {
        let spec = node.spec.as_ref();
        let mut texts: Vec<&String> = spec.and_then(|spec| spec.pod_cidrs.as_ref()).into_iter().flatten().collect();
        if texts.is_empty() {
            texts.extend(spec.and_then(|spec| spec.pod_cidr.as_ref()));
        }
        let addresses = node.status.as_ref().and_then(|status| status.addresses.as_deref()).unwrap_or_default();
        let listed = addresses.iter().map(|it| (it.type_.as_str(), it.address.as_str()));
        let annotation = |key: &str| Some(node.metadata.annotations.as_ref()?.get(key)?.as_str());
        let place = Self {
            cidrs: texts.into_iter().filter_map(|text| text.parse().ok()).collect(),
            addresses: agent_addresses(annotation(PROVIDED_ADDRESSES), listed),
            created: node.metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second()),
            record: annotation(RECORD).and_then(|text| Record::parse(text).ok()),
        };
        (!place.cidrs.is_empty() || !place.addresses.is_empty()).then_some(place)
    }
}

/// The nodes in the order in which their claims count: the oldest first.
pub(super) fn by_age(places: &Places) -> Vec<(&String, &Place)> {
    let mut all: Vec<_> = places.iter().collect();
    all.sort_by_key(|(_, place)| place.created);
    all
}

/// Leaves out each node with a pod CIDR that overlaps one of node `own` or of an older node, and says so.
pub(super) fn without_overlaps<'a>(places: &'a Places, own: &str) -> (Cow<'a, Places>, Vec<String>) {
    // If any two ranges overlap, so do two that follow each other.
    let mut cidrs: Vec<Cidr> = places.values().flat_map(|place| &place.cidrs).copied().collect();
    cidrs.sort();
    if !cidrs.windows(2).any(|pair| pair[0].overlaps(&pair[1])) {
        return (Cow::Borrowed(places), Vec::new());
    }

    let (mut kept, mut complaints) = (Places::new(), Vec::new());
    let mut holders: BTreeMap<Cidr, &String> = BTreeMap::new();
    let others = by_age(places).into_iter().filter(|(name, _)| *name != own);
    for (name, place) in places.get_key_value(own).into_iter().chain(others) {
        let conflict = place.cidrs.iter().find_map(|cidr| {
            let neighbours = holders.range(..=cidr).next_back().into_iter().chain(holders.range(cidr..).next());
            neighbours.filter(|(held, _)| held.overlaps(cidr)).map(|(_, holder)| (cidr, *holder)).next()
        });
        if let Some((cidr, holder)) = conflict {
            complaints.push(format!(
                "node {name} claims the pod CIDR {cidr}, which overlaps that of node {holder}: delete the Node {name}"
            ));
            continue;
        }
        holders.extend(place.cidrs.iter().map(|cidr| (*cidr, name)));
        kept.insert(name.clone(), place.clone());
    }
    (Cow::Owned(kept), complaints)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_stays_with_the_older_node() {
        let place = |cidr: &str, created| Place { cidrs: vec![cidr.parse().unwrap()], created, ..Place::default() };
        let places = Places::from([
            ("around".to_owned(), place("10.244.0.0/22", 3)),
            ("inside".to_owned(), place("10.244.1.128/25", 4)),
            ("me".to_owned(), place("10.244.4.0/24", 9)),
            ("mine".to_owned(), place("10.244.4.0/24", 1)),
            ("old".to_owned(), place("10.244.1.0/24", 2)),
        ]);
        let (kept, complaints) = without_overlaps(&places, "me");
        assert_eq!(kept.keys().collect::<Vec<_>>(), ["me", "old"]);
        assert!(complaints[1].contains("node around claims") && complaints[1].contains("node old"), "{complaints:?}");
    }
}

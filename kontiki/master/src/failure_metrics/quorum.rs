//! The gauges for the quorum, as this master sees it.
//!
//! A master that is down leaves the Endpoints of the Service `kubernetes`, and so Prometheus' targets. Only the others can report it.

use std::collections::{BTreeMap, BTreeSet};

use apiserver::ApiServer;
use prometheus_client::{
    encoding::EncodeMetric as _,
    metrics::{MetricType, gauge::ConstGauge},
};
use store::Store;

use super::{Gauge, encode_gauge, label, on_scrape};

const HAS_QUORUM: Gauge = ("kontiki_master_has_quorum", "1 while this master is part of a quorum");
const REACHABLE: Gauge = ("kontiki_master_reachable", "1 for each master that responds to this one, else 0");
const VOTES: Gauge = ("kontiki_master_votes", "1 for each master that votes and 0 for a spare, with its zone");
const IMPAIRED: Gauge = ("kontiki_master_impaired", "1 for each sick master, or its link to the peer");

pub(super) fn register(api: &ApiServer, store: Store) {
    on_scrape(api, move |mut encoder| {
        let members = store.members();
        let name = |id| members.iter().find(|it| it.id == id).map(|it| label(&it.name));
        let impaired = store.impairments().into_iter().filter_map(|it| {
            let peer = it.peer.map_or(Some(String::new()), name)?;
            Some((vec![("master", name(it.member)?), ("peer", peer), ("symptom", it.symptom.name().to_owned())], 1))
        });
        encode_gauge(&mut encoder, IMPAIRED, impaired)?;

        let reachable = by_name(members.iter().filter_map(|it| Some((name(it.id)?, store.reaches(it.id)))));
        let reachable = reachable.into_iter().map(|(name, responds)| (vec![("master", name)], responds.into()));
        encode_gauge(&mut encoder, REACHABLE, reachable)?;

        let zones = store.zones();
        let votes = members.iter().filter_map(|it| {
            let zone = zones.get(&it.id).map_or_default(|zone| label(zone));
            Some((vec![("master", name(it.id)?), ("zone", zone)], !it.learner))
        });
        // Of two masters with one name and zone, the voter is sorted last, and stays.
        let votes = BTreeMap::from_iter(BTreeSet::from_iter(votes));
        encode_gauge(&mut encoder, VOTES, votes.into_iter().map(|(labels, votes)| (labels, votes.into())))?;

        let metric = encoder.encode_descriptor(HAS_QUORUM.0, HAS_QUORUM.1, None, MetricType::Gauge)?;
        ConstGauge::new(i64::from(store.has_quorum())).encode(metric)
    });
}

/// A dead master and its replacement can have one name, and so share a series. That is 0 until the dead one is removed.
fn by_name(members: impl IntoIterator<Item = (String, bool)>) -> BTreeMap<String, bool> {
    let mut reachable = BTreeMap::new();
    for (name, responds) in members {
        *reachable.entry(name).or_insert(true) &= responds;
    }
    reachable
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masters_of_one_name_share_a_series() {
        let members = [("m1", true), ("m2", false), ("m2", true)].map(|(name, responds)| (name.to_owned(), responds));
        assert_eq!(Vec::from_iter(by_name(members).into_values()), [true, false]);
    }
}

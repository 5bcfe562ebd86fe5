//! The Service `kubernetes` leads to the masters that the agent itself finds healthy, at the addresses at which it reaches them.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use apimachinery::collect::CollectMap as _;
use client::Masters;
use client::changes::Change;
use client::masters::{Health, Sighting};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use tokio::sync::mpsc;

use super::CHANGES_MAX;
use super::tasks::Tasks;
use crate::pod_workers::Context;

type Slices = mpsc::Receiver<Change<EndpointSlice>>;
/// The address to use, by a master's own.
type Detours = BTreeMap<String, String>;

/// What the agent's probes show of the masters.
#[derive(PartialEq)]
struct View {
    detours: Detours,
    health: Vec<(SocketAddr, Health)>,
}

impl View {
    fn of(masters: &Masters) -> Self {
        Self { detours: detours_in(&masters.sightings()), health: masters.list() }
    }

    /// Of the ready endpoints, only the healthiest stay ready. Returns the slice as it was.
    fn apply(&self, slice: &mut EndpointSlice) -> EndpointSlice {
        let listed = rewrite(slice, &self.detours);
        let is_ready = |it: &&Endpoint| it.conditions.as_ref().is_none_or(|it| it.ready != Some(false));
        let best = slice.endpoints.iter().flatten().filter(is_ready).map(|it| self.rank(it)).min();
        for endpoint in slice.endpoints.iter_mut().flatten() {
            if best.is_some_and(|best| self.rank(endpoint) > best) {
                endpoint.conditions.get_or_insert_default().ready = Some(false);
            }
        }
        listed
    }

    /// Lower is healthier.
    fn rank(&self, endpoint: &Endpoint) -> u8 {
        let address = endpoint.addresses.first().and_then(|address| address.parse().ok());
        let rank = |(_, health): &(SocketAddr, Health)| match health {
            Health::Ready => 0,
            Health::Unknown | Health::Unready | Health::Leaderless => 1,
            Health::Suspect => 2,
            Health::Dead => 3,
        };
        self.health.iter().filter(|(master, _)| Some(master.ip()) == address).map(rank).min().unwrap_or(1)
    }
}

/// The same changes, with the agent's view of the masters applied.
pub(super) fn translate(tasks: &mut Tasks, context: &Context, listed: Slices) -> Slices {
    let Some(masters) = context.options.service.masters.clone() else { return listed };
    let (sender, translated) = mpsc::channel(CHANGES_MAX);
    tasks.spawn_until_stop("API endpoints", pass_on(masters, listed, sender));
    translated
}

async fn pass_on(masters: Masters, mut listed: Slices, translated: mpsc::Sender<Change<EndpointSlice>>) {
    let mut changes = masters.changes();
    let mut view = View::of(&masters);
    let mut api: Option<EndpointSlice> = None;
    loop {
        let next = tokio::select! {
            change = listed.recv() => change,
            Ok(()) = changes.changed() => {
                let former = std::mem::replace(&mut view, View::of(&masters));
                match &api {
                    Some(slice) if former != view => Some(Change::Applied(slice.clone())),
                    _ => continue,
                }
            }
        };
        let Some(mut change) = next else { return };
        match &mut change {
            Change::Reset(all) => api = all.iter_mut().find(|it| is_api(it)).map(|slice| view.apply(slice)),
            Change::Applied(slice) if is_api(slice) => api = Some(view.apply(slice)),
            Change::Deleted(slice) if is_api(slice) => api = None,
            Change::Applied(_) | Change::Deleted(_) => {}
        }
        if translated.send(change).await.is_err() {
            return;
        }
    }
}

fn is_api(slice: &EndpointSlice) -> bool {
    (slice.metadata.namespace.as_deref(), slice.metadata.name.as_deref()) == (Some("default"), Some("kubernetes"))
}

/// A slice has one port and one IP family for all endpoints.
fn detours_in(sightings: &BTreeMap<SocketAddr, Sighting>) -> Detours {
    let pairs = sightings.iter().map(|(via, sighting)| (sighting.master, *via));
    let usable = pairs.filter(|(own, via)| own != via && own.port() == via.port() && own.is_ipv4() == via.is_ipv4());
    usable.map(|(own, via)| (own.ip().to_string(), via.ip().to_string())).collect_map()
}

/// Returns the slice as it was.
fn rewrite(slice: &mut EndpointSlice, detours: &Detours) -> EndpointSlice {
    let listed = slice.clone();
    for address in slice.endpoints.iter_mut().flatten().flat_map(|endpoint| &mut endpoint.addresses) {
        if let Some(detour) = detours.get(address.as_str()) {
            address.clone_from(detour);
        }
    }
    listed
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pods_get_the_healthiest_masters_and_never_none() {
        use Health::{Dead, Leaderless, Ready, Suspect};
        for (health, expected) in [
            ([Ready, Suspect, Ready], [true, false, true]),
            ([Leaderless, Ready, Dead], [false, true, false]),
            ([Leaderless, Dead, Dead], [true, false, false]),
            ([Dead; 3], [true; 3]),
        ] {
            let masters = [1, 2, 3].map(|host| SocketAddr::from(([10, 0, 0, host], 6443)));
            let endpoints = masters.map(|master| json!({ "addresses": [master.ip()] }));
            let mut slice = serde_json::from_value(json!({ "addressType": "IPv4", "endpoints": endpoints })).unwrap();
            View { detours: Detours::new(), health: masters.into_iter().zip(health).collect() }.apply(&mut slice);
            assert!(slice.endpoints.iter().flatten().map(|it| it.conditions.is_none()).eq(expected), "{health:?}");
        }
    }

    #[test]
    fn only_a_master_that_is_reached_elsewhere_on_its_port_is_replaced() {
        let slice = |addresses: [&str; 3]| -> EndpointSlice {
            let endpoints = addresses.map(|address| json!({ "addresses": [address] }));
            let metadata = json!({ "namespace": "default", "name": "kubernetes" });
            serde_json::from_value(json!({ "metadata": metadata, "addressType": "IPv4", "endpoints": endpoints }))
                .unwrap()
        };
        let sighting = |(via, own): (&str, &str)| -> (SocketAddr, Sighting) {
            let sighting = Sighting {
                seen: [198, 51, 100, 1].into(),
                master: own.parse().unwrap(),
                external: None,
                wants_tunnel: false,
            };
            (via.parse().unwrap(), sighting)
        };
        let reached = [
            ("10.0.0.1:6443", "10.0.0.1:6443"),
            ("203.0.113.2:6443", "10.0.0.2:6443"),
            ("203.0.113.3:7443", "10.0.0.3:6443"),
        ];
        let listed = slice(["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
        let mut translated = listed.clone();
        assert_eq!(rewrite(&mut translated, &detours_in(&reached.map(sighting).into())), listed);
        assert!(is_api(&translated));
        assert_eq!(translated, slice(["10.0.0.1", "203.0.113.2", "10.0.0.3"]));
    }
}

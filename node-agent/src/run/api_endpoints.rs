//! The Service `kubernetes` leads to the masters that the agent itself finds healthy, at the addresses at which it reaches them.
//!
//! Connections to a master that is lost are reset. Their clients would wait for longer than a controller's Lease lasts.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use apimachinery::collect::CollectMap as _;
use client::Masters;
use client::built_in::Component;
use client::changes::Change;
use client::masters::{Health, ObservedAddress};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use node_agent_network::network::PodNetwork;
use node_agent_network::service_proxy::reset_lost_master;
use node_agent_network::services::Services;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::CHANGES_MAX;
use super::tasks::Tasks;
use crate::node::Context;

/// A master keeps its connections for so many pauses. They are counted, so that a stall of this agent is not held against it.
const PAUSES: u32 = 8;
const PAUSE: Duration = Duration::from_millis(250);
/// How long an API server goes on with its requests after it has closed its port.
const DRAIN: Duration = Duration::from_secs(10);
/// A reset is repeated, because the kernel rations the acknowledgements that it relies on.
const RESETS: u32 = 3;
const RESET_INTERVAL: Duration = Duration::from_secs(1);
/// The best rank of a master that is not ready.
const NOT_READY: u8 = 2;

type Slices = mpsc::Receiver<Change<EndpointSlice>>;
/// The address to use, by a master's own.
type Detours = BTreeMap<String, String>;

/// What the agent's probes show of the masters.
#[derive(PartialEq)]
struct View {
    detours: Detours,
    health: Vec<(SocketAddr, Health)>,
    reachable: Vec<SocketAddr>,
    /// The addresses of the nodes that lose packets.
    impaired: Vec<IpAddr>,
}

impl View {
    fn of(masters: &Masters, network: &PodNetwork) -> Self {
        let detours = detours_in(&masters.observed_addresses());
        let reached_at = |own: IpAddr| detours.get(&own.to_string()).and_then(|via| via.parse().ok()).unwrap_or(own);
        let impaired = network.impaired_ranges().into_iter().map(|(_, address)| reached_at(address)).collect();
        Self { detours, health: masters.list(), reachable: masters.reachable(), impaired }
    }

    /// Of the ready endpoints, only the healthiest stay ready. Returns the slice as it was.
    fn apply(&self, slice: &mut EndpointSlice) -> EndpointSlice {
        let listed = rewrite(slice, &self.detours);
        let best = self.best(slice);
        for endpoint in slice.endpoints.iter_mut().flatten() {
            if best.is_some_and(|best| self.rank(address(endpoint)) > best) {
                // Connection attempts to a reachable master do not hang, so the proxy need not search for any.
                let is_reachable = self.reachable.iter().any(|master| Some(master.ip()) == address(endpoint));
                let conditions = endpoint.conditions.get_or_insert_default();
                conditions.ready = Some(false);
                conditions.serving = Some(is_reachable);
            }
        }
        listed
    }

    fn best(&self, slice: &EndpointSlice) -> Option<u8> {
        let is_ready = |it: &&Endpoint| it.conditions.as_ref().is_none_or(|it| it.ready != Some(false));
        slice.endpoints.iter().flatten().filter(is_ready).map(|it| self.rank(address(it))).min()
    }

    /// The masters that are not ready while one of the slice is. They may have left it themselves.
    fn abandoned(&self, mut listed: EndpointSlice) -> Vec<SocketAddr> {
        rewrite(&mut listed, &self.detours);
        if self.best(&listed).is_none_or(|best| best >= NOT_READY) {
            return Vec::new();
        }
        let masters = self.health.iter().map(|(master, _)| *master);
        masters.filter(|master| self.rank(Some(master.ip())) >= NOT_READY).collect()
    }

    /// Lower is healthier.
    fn rank(&self, address: Option<IpAddr>) -> u8 {
        let rank = |(master, health): &(SocketAddr, Health)| match health {
            Health::Ready => u8::from(self.impaired.contains(&master.ip())),
            Health::Unknown | Health::Unready | Health::Leaderless => NOT_READY,
            Health::Suspect | Health::Dead => NOT_READY + 1,
        };
        self.health.iter().filter(|(master, _)| Some(master.ip()) == address).map(rank).min().unwrap_or(NOT_READY)
    }
}

fn address(endpoint: &Endpoint) -> Option<IpAddr> {
    endpoint.addresses.first()?.parse().ok()
}

/// The same changes, with the agent's view of the masters applied.
pub(super) fn translate(tasks: &mut Tasks, context: &Context, listed: Slices) -> Slices {
    let Some(masters) = context.config.options.service.masters.clone() else { return listed };
    let (sender, translated) = mpsc::channel(CHANGES_MAX);
    let services =
        (!context.config.options.disabled.contains(Component::ServiceProxy)).then(|| context.services.clone());
    tasks.spawn_until_stop("API endpoints", pass_on(masters, context.network.clone(), services, listed, sender));
    translated
}

/// Without `services`, another proxy chooses the masters, and nothing is reset.
async fn pass_on(
    masters: Masters,
    network: Arc<PodNetwork>,
    services: Option<Services>,
    mut listed: Slices,
    translated: mpsc::Sender<Change<EndpointSlice>>,
) {
    let mut changes = masters.changes();
    let mut health = network.peer_health();
    let mut view = View::of(&masters, &network);
    let mut api: Option<EndpointSlice> = None;
    let mut resets = BTreeMap::new();
    loop {
        let news = async {
            tokio::select! { it = changes.changed() => it, it = health.changed() => it }
        };
        let next = tokio::select! {
            change = listed.recv() => change,
            Ok(()) = news => {
                let former = std::mem::replace(&mut view, View::of(&masters, &network));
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
        let Some(services) = &services else { continue };
        let abandoned = api.clone().map_or_default(|slice| view.abandoned(slice));
        resets.retain(|master, _| abandoned.contains(master));
        for master in abandoned {
            let start = || {
                AbortOnDropHandle::new(tokio::spawn(reset(master, masters.clone(), network.clone(), services.clone())))
            };
            resets.entry(master).or_insert_with(start);
        }
    }
}

/// It is dropped if the master recovers, or if no better one is left.
async fn reset(master: SocketAddr, masters: Masters, network: Arc<PodNetwork>, services: Services) {
    let ended = CancellationToken::new();
    ended.cancel();
    let (lost, ()) = tokio::join!(masters.await_loss(master, ended), wait_out_grace(TcpStream::connect(master)));

    tracing::info!(%master, "resetting the connections to a master through the Service kubernetes");
    for _ in 0..RESETS {
        if let Err(error) = reset_lost_master(&network, &services, &lost).await {
            tracing::warn!(%master, %error, "cannot reset the connections, so their clients have to time out");
        }
        sleep(RESET_INTERVAL).await;
    }
}

/// A master that refuses to `connect` is draining, or else its kernel has closed its connections.
async fn wait_out_grace<T>(connect: impl Future<Output = io::Result<T>>) {
    for _ in 0..PAUSES {
        sleep(PAUSE).await;
    }
    if matches!(timeout(PAUSE, connect).await, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused) {
        sleep(DRAIN).await;
    }
}

fn is_api(slice: &EndpointSlice) -> bool {
    (slice.metadata.namespace.as_deref(), slice.metadata.name.as_deref()) == (Some("default"), Some("kubernetes"))
}

/// A slice has one port and one IP family for all endpoints.
fn detours_in(observed_addresses: &BTreeMap<SocketAddr, ObservedAddress>) -> Detours {
    let pairs = observed_addresses.iter().map(|(via, observed)| (observed.master, *via));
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
    fn pods_get_the_healthiest_masters_and_leave_the_others_only_for_a_ready_one() {
        use Health::{Dead, Leaderless, Ready, Suspect, Unready};
        let master = |host: u8| SocketAddr::from(([10, 0, 0, host], 6443));
        for (health, impaired, expected, abandoned) in [
            ([Ready, Suspect, Ready], None, [true, false, true], vec![2]),
            ([Leaderless, Ready, Dead], None, [false, true, false], vec![1, 3]),
            ([Leaderless, Dead, Dead], None, [true, false, false], vec![]),
            ([Dead; 3], None, [true; 3], vec![]),
            ([Ready; 3], Some(1), [false, true, true], vec![]),
            ([Ready, Unready, Dead], Some(1), [true, false, false], vec![2, 3]),
        ] {
            let masters = [1, 2, 3].map(master);
            let endpoints = masters.map(|master| json!({ "addresses": [master.ip()] }));
            let mut slice = serde_json::from_value(json!({ "addressType": "IPv4", "endpoints": endpoints })).unwrap();
            let impaired = Vec::from_iter(impaired.map(|host| master(host).ip()));
            let statuses = masters.into_iter().zip(health).collect();
            let view = View { detours: Detours::new(), health: statuses, reachable: Vec::new(), impaired };
            let listed = view.apply(&mut slice);
            assert!(slice.endpoints.iter().flatten().map(|it| it.conditions.is_none()).eq(expected), "{health:?}");
            assert_eq!(view.abandoned(listed), Vec::from_iter(abandoned.into_iter().map(master)), "{health:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_master_that_has_closed_its_port_gets_time_to_drain() {
        for (error, seconds) in [(io::ErrorKind::HostUnreachable, 2), (io::ErrorKind::ConnectionRefused, 12)] {
            let began = tokio::time::Instant::now();
            wait_out_grace::<()>(async { Err(error.into()) }).await;
            assert_eq!(began.elapsed().as_secs(), seconds);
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
        let observed = |(via, own): (&str, &str)| -> (SocketAddr, ObservedAddress) {
            let observed = ObservedAddress {
                seen: [198, 51, 100, 1].into(),
                master: own.parse().unwrap(),
                external: None,
                wants_tunnel: false,
            };
            (via.parse().unwrap(), observed)
        };
        let reached = [
            ("10.0.0.1:6443", "10.0.0.1:6443"),
            ("203.0.113.2:6443", "10.0.0.2:6443"),
            ("203.0.113.3:7443", "10.0.0.3:6443"),
        ];
        let listed = slice(["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
        let mut translated = listed.clone();
        assert_eq!(rewrite(&mut translated, &detours_in(&reached.map(observed).into())), listed);
        assert!(is_api(&translated));
        assert_eq!(translated, slice(["10.0.0.1", "203.0.113.2", "10.0.0.3"]));
    }
}

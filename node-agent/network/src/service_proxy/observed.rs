//! Runs the service proxy without a packet filter, and reports the routes that it would program.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

use apimachinery::collect::CollectMap as _;
use apimachinery::env::Env;
use client::HttpSource;
use client::changes;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::claims::Update;
use super::frontends::{Backends, Frontend, Place, Protocol};
use super::{Filter, Known, Services, follow};

/// By where a client connects to, over TCP and IPv4: who answers there, one of them each time.
pub type Destinations = BTreeMap<SocketAddrV4, BTreeSet<SocketAddrV4>>;

/// Changes between a watch and the proxy, as in an agent.
const CHANGES_MAX: usize = 256;
const KUBELET_PORT: u16 = 10250;

/// Follows Services and EndpointSlices as the agent of a node does, and tells what it would program into the packet filter, each
/// time that something may have changed. Goes on until it is dropped.
pub async fn observe_services(
    client: kube::Client,
    node: &str,
    address: Ipv4Addr,
    tell: impl FnMut(Destinations) + Send,
) {
    let place = Place {
        node: node.to_owned(),
        addresses: vec![address.into()],
        kubelet_port: KUBELET_PORT,
        ..Place::default()
    };
    let (_unchanging, places) = watch::channel(place.clone());
    let (service, services) = mpsc::channel(CHANGES_MAX);
    let (slice, slices) = mpsc::channel(CHANGES_MAX);
    let (all, never) = (Services::default(), CancellationToken::new());
    // No random back-off, so that a simulation can repeat a run.
    let source = HttpSource::new(client).with_env(Env::new(apimachinery::clock::now, || 0));
    tokio::join!(
        changes::follow::<Service>(source.clone(), service),
        changes::follow::<EndpointSlice>(source, slice),
        follow(Observed(tell), Known::new(place), &all, (services, slices, places), never),
    );
}

struct Observed<T>(T);

impl<T: FnMut(Destinations) + Send> Filter for Observed<T> {
    async fn sync(&mut self, known: &Known, _update: Update, _check: bool) -> io::Result<()> {
        let by_connection = known.claims.settled().filter(|(frontend, _)| frontend.protocol == Protocol::TCP);
        (self.0)(by_connection.filter_map(destination).collect_map());
        Ok(())
    }
}

fn destination((frontend, backends): (Frontend, &Backends)) -> Option<(SocketAddrV4, BTreeSet<SocketAddrV4>)> {
    let ipv4 = |(address, port): (IpAddr, u16)| Some(SocketAddrV4::new(crate::network::ipv4(address)?, port));
    Some((ipv4((frontend.address, frontend.port))?, backends.endpoints.iter().copied().filter_map(ipv4).collect()))
}

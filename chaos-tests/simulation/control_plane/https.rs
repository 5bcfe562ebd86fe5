//! The API over TLS and HTTP, with the product's balancer in each client: it probes the masters and chooses one.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use axum::{Router, routing::get};
use client::{Balancer, Masters, Socket, masters::SERVER_NAME};
use futures_util::FutureExt;
use kontiki_pki::Leaf;
use parking_lot::Mutex;
use tokio::{io::DuplexStream, sync::mpsc};
use tokio_util::sync::CancellationToken;

use super::master::address_of;
use crate::{
    network::{Net, Place},
    whole_stack::master::{API_PORT, AUTHORITIES},
};

const BACKLOG: usize = 64;

/// The API ports of all masters, and the balancers of all clients. Clones are the same.
#[derive(Clone, Default)]
pub(crate) struct Https {
    /// A planted bug: `/readyz` always succeeds.
    always_ready: bool,
    ports: Arc<Mutex<BTreeMap<IpAddr, Listener>>>,
    balancers: Arc<Mutex<BTreeMap<Place, Balancer>>>,
}

type Listener = (Place, mpsc::Sender<DuplexStream>);

impl Https {
    pub(crate) fn new(always_ready: bool) -> Self {
        Self { always_ready, ..Self::default() }
    }

    /// Serves a master's API until `end`.
    pub(crate) fn serve(&self, member: Place, mut router: Router, end: CancellationToken) {
        if self.always_ready {
            router = Router::new().route("/readyz", get(async || "ok")).fallback_service(router);
        }
        let dns_names = vec![SERVER_NAME.to_owned()];
        let leaf = Leaf { common_name: format!("m{member}"), dns_names, server: true, ..Leaf::default() };
        let pair = AUTHORITIES.cluster.issue(&leaf).expect("a certificate");
        let (tls, _) = kontiki_pki::tls::server_config(
            kontiki_pki::tls::ClientVerifier::new(AUTHORITIES.cluster.cert()).expect("a CA"),
            AUTHORITIES.cluster.cert(),
            &pair,
        )
        .expect("a TLS configuration");
        let (sender, connections) = mpsc::channel(BACKLOG);
        self.ports.lock().insert(address_of(member), (member, sender));
        tokio::spawn(apiserver::serve(Port(connections.into()), tls, router, end));
    }

    /// A balancer over all masters for the user at this place.
    pub(crate) fn connect(&self, net: &Net, place: Place, user: &str, group: &str) -> Balancer {
        let organizations = vec![group.to_owned()];
        let leaf = Leaf { common_name: user.to_owned(), organizations, client: true, ..Leaf::default() };
        let pair = AUTHORITIES.cluster.issue(&leaf).expect("a certificate");
        let identity = Some((pair.cert.as_bytes(), pair.key.as_bytes()));
        let tls = client::tls::client_config(AUTHORITIES.cluster.cert().as_bytes(), identity).expect("a configuration");
        let addresses = self.ports.lock().keys().map(|address| SocketAddr::new(*address, API_PORT)).collect();
        let (net, ports) = (net.clone(), self.ports.clone());
        let dial = move |address: SocketAddr| {
            let (net, listener) = (net.clone(), ports.lock().get(&address.ip()).cloned());
            let connect = async move {
                let (member, backlog) = listener.ok_or(io::ErrorKind::ConnectionRefused)?;
                let (at_client, at_server) = net.stream(place, member).await;
                backlog.try_send(at_server).map_err(|_| io::ErrorKind::ConnectionRefused)?;
                io::Result::Ok(Box::new(at_client) as Box<dyn Socket>)
            };
            connect.boxed()
        };
        let balancer = Balancer::new(Masters::start_over(Arc::new(dial), addresses, tls, CancellationToken::new()));
        self.balancers.lock().insert(place, balancer.clone());
        balancer
    }

    /// What each client knows of the masters.
    pub(crate) fn clients(&self) -> Vec<(Place, Masters)> {
        self.balancers.lock().iter().map(|(place, balancer)| (*place, balancer.masters().clone())).collect()
    }
}

struct Port(tokio::sync::Mutex<mpsc::Receiver<DuplexStream>>);

impl apiserver::Port for Port {
    type Socket = DuplexStream;

    async fn accept(&self) -> io::Result<DuplexStream> {
        self.0.lock().await.recv().await.ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

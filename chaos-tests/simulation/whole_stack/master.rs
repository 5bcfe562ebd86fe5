//! A complete master: the store over gRPC and mutual TLS, the API server over HTTP and TLS, controllers and scheduler.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{Arc, LazyLock},
    time::{Duration, SystemTime},
};

use apimachinery::env::{Env, InjectedBug};
use jiff::Timestamp;
use kontiki_pki::{Authorities, Leaf, Pair, member_uri};
use parking_lot::Mutex;
use store::{
    Config, Start, Store, Tcp, Timing, Tls,
    env::{Hold, Threads},
};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::network::{Port, Simulated};
use crate::{
    cluster::{LIMITS, Process},
    control_plane::master::Masters,
    disk::Platter,
    rng::Rng,
};

pub(crate) const MASTERS: u64 = 3;
pub(crate) const API_PORT: u16 = 6443;
pub(crate) const PEER_PORT: u16 = 2380;
pub(crate) const CLIENT_PORT: u16 = 2379;
const CLUSTER: u64 = 0xC1;
/// The second on which every run begins.
const BEGINNING: i64 = 1_900_000_000;

/// Whom everybody trusts. Keys are drawn by the system: nothing that is looked at depends on which they are.
pub(crate) static AUTHORITIES: LazyLock<Authorities> =
    LazyLock::new(|| Authorities::generate(CLUSTER).expect("authorities"));

/// The machine of a master; what runs on it comes and goes.
#[derive(Clone)]
pub(crate) struct Machine {
    pub(crate) id: u64,
    pub(super) disk: Platter,
    rng: Rng,
    injected_bug: Option<InjectedBug>,
    certificates: Arc<Certificates>,
    running: Arc<Mutex<Option<Running>>>,
}

struct Certificates {
    store: Pair,
    api: Pair,
}

struct Running {
    store: Store,
    /// Beyond it, nothing of the process reaches the disk.
    alive: CancellationToken,
}

pub(crate) fn name(id: u64) -> String {
    format!("m{id}")
}

fn url(id: u64, port: u16) -> String {
    format!("https://m{id}:{port}")
}

impl Machine {
    pub(crate) fn new(id: u64, rng: &Rng, injected_bug: Option<InjectedBug>) -> Self {
        let uris = vec![member_uri(CLUSTER, id)];
        let store = Leaf { common_name: name(id), uris, server: true, client: true, ..Leaf::default() };
        let dns_names = vec![client::masters::SERVER_NAME.to_owned()];
        let api = Leaf { common_name: name(id), dns_names, server: true, ..Leaf::default() };
        let certificates = Certificates {
            store: AUTHORITIES.store.issue(&store).expect("a certificate"),
            api: AUTHORITIES.cluster.issue(&api).expect("a certificate"),
        };
        let (rng, certificates) = (rng.fork(), Arc::new(certificates));
        Self { id, disk: Platter::new(rng.fork()), rng, injected_bug, certificates, running: Arc::default() }
    }

    /// The process that runs there, from its start on; it ends with its host only.
    pub(crate) async fn run(self, start: Start) -> turmoil::Result {
        let alive = CancellationToken::new();
        let config = self.store_config(start);
        let rng = self.rng.fork();
        let store_env = store::env::Env {
            disk: self.disk.mount(alive.clone()),
            network: Arc::new(Tcp::bind(&config, Arc::new(Simulated), Handle::current()).await?),
            random: Arc::new(move || rng.bits()),
            threads: Threads::None,
            hold: None,
            injected_bug: None,
        };
        let port = Port::bind((Ipv4Addr::UNSPECIFIED, API_PORT).into()).await?;
        let store = Store::start_in(config, store_env).await?;
        *self.running.lock() = Some(Running { store: store.clone(), alive: alive.clone() });
        let process = Process { member: self.id, store: store.clone(), hold: Hold::default(), end: alive.clone() };
        let api = Masters::new(&self.rng, None).start(process, turmoil::lookup(name(self.id)), self.env());
        let (serving, _) = kontiki_pki::tls::server_config(
            kontiki_pki::tls::ClientVerifier::new(AUTHORITIES.cluster.cert()).expect("a CA"),
            AUTHORITIES.cluster.cert(),
            &self.certificates.api,
        )?;
        tokio::select! {
            served = apiserver::serve(port, serving, api.router(), alive) => Ok(served?),
            () = store.stopped() => Err("the store has stopped by itself".into()),
        }
    }

    /// The host is gone. With its power goes what its disk had not flushed.
    pub(crate) fn crashed(&self, with_its_power: bool) {
        let Some(running) = self.running.lock().take() else { return };
        running.alive.cancel();
        if with_its_power {
            self.disk.lose_power();
        }
    }

    /// The store that runs there.
    pub(crate) fn store(&self) -> Option<Store> {
        self.running.lock().as_ref().map(|running| running.store.clone())
    }

    pub(crate) fn env(&self) -> Env {
        let rng = self.rng.fork();
        let now = || {
            let passed = turmoil::sim_elapsed().unwrap_or_default();
            let millis = i64::try_from(passed.as_millis()).unwrap_or(i64::MAX);
            Timestamp::from_millisecond(BEGINNING * 1000 + millis).expect("a time of this century")
        };
        Env::new(now, move || rng.bits()).with(self.injected_bug)
    }

    fn store_config(&self, start: Start) -> Config {
        let Pair { cert, key } = self.certificates.store.clone();
        let listen = |port| SocketAddr::from((IpAddr::from(Ipv4Addr::UNSPECIFIED), port));
        let others = (1..=MASTERS).filter(|id| *id != self.id);
        let introduced: BTreeMap<u64, String> = others.map(|id| (id, url(id, PEER_PORT))).collect();
        Config {
            dir: "/store".into(),
            cluster_id: CLUSTER,
            member_id: self.id,
            name: name(self.id),
            peer_listen: listen(PEER_PORT),
            client_listen: listen(CLIENT_PORT),
            peer_url: url(self.id, PEER_PORT),
            client_url: url(self.id, CLIENT_PORT),
            tls: Tls {
                ca_pem: AUTHORITIES.store.cert().to_owned(),
                cert_pem: cert,
                key_pem: key,
                clock: SystemTime::now,
            },
            start,
            introduced,
            timing: Timing::default(),
            limits: LIMITS,
        }
    }
}

/// Names a new member to the cluster, as its join does, until it is one.
pub(crate) async fn join(first: Machine, id: u64) {
    loop {
        if let Some(store) = first.store() {
            match store.member_add(id, name(id), vec![url(id, PEER_PORT)], vec![url(id, CLIENT_PORT)]).await {
                Ok(_) | Err(store::Error::MemberExists) => return,
                Err(error) => tracing::debug!(%error, "a member is added later"),
            }
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

//! A simulated master: the product's assembly of API server, controllers and scheduler, with a simulated clock.
//!
//! Faults are injected around it: the caches lag behind the replica, and a paused process makes no request.

use std::{
    collections::BTreeMap,
    io,
    net::IpAddr,
    sync::{Arc, LazyLock, OnceLock},
    time::Duration,
};

use apimachinery::{
    env::{Env, InjectedBug},
    stored::StoredObject,
};
use apiserver::{ApiServer, Connection, NodeDialer};
use async_trait::async_trait;
use clap::{Args, Command, FromArgMatches};
use client::{Identity, Selection, Source, SourceEvent};
use controllers::{ClientFactory, caches::Renewals};
use futures_util::{StreamExt, stream::BoxStream};
use http::{HeaderValue, Request, header};
use jiff::Timestamp;
use kontiki_master::{
    CLUSTER_CIDR, SERVICE_CIDR, ServerArgs,
    components::{Assembly, Components},
};
use kontiki_pki::{
    identity::{Master, Ports, Settings},
    keys::Keys,
};
use parking_lot::Mutex;
use rcgen::KeyPair;
use store::env::Hold;
use tokio::{sync::watch, time::Instant};
use tonic::service::Routes;

use super::https::Https;
use crate::{
    cluster::{Process, Tenant},
    network::{Net, Place},
    rng::Rng,
    whole_stack::master::{API_PORT, AUTHORITIES, CLIENT_PORT, PEER_PORT, name},
};

/// The day on which every run begins.
const BEGINNING: i64 = 1_900_000_000;
/// Clocks of masters differ by up to so much either way.
const SKEW: Duration = Duration::from_millis(1500);
/// The grace period of a node. It is short enough that a run of half a minute loses nodes.
const SHORT_GRACE: Duration = Duration::from_secs(8);
/// How long a pod then tolerates a lost node.
const SHORT_TOLERATION: Duration = Duration::from_secs(4);
/// The threshold of the pod garbage collector.
pub(crate) const TERMINATED_PODS_KEPT: usize = 2;
/// An event reaches a cache within this time, if nothing is wrong.
const USUAL_LAG_MS: u64 = 40;
/// Events of a cache under way at once.
const UNDER_WAY_MAX: usize = 4096;

/// The keys of all masters. No run requests a token, so their key can be random.
static KEYS: LazyLock<Arc<Keys>> = LazyLock::new(|| {
    let mut keys = Keys::new(
        AUTHORITIES.pairs(),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key").serialize_pem(),
    );
    // The CA is published in the store, where a random one would change the size of the log.
    keys.authorities.cluster.cert = "PEM".to_owned();
    Arc::new(keys)
});

/// Gives a master its memory budget at each start.
pub(crate) type Budgets = Arc<dyn Fn(Place) -> Option<u64> + Send + Sync>;

/// The name of a node whose heartbeats are forgotten.
type Forgotten = Arc<OnceLock<&'static str>>;

/// What masters have in common. Clones are the same.
#[derive(Clone)]
pub(crate) struct Masters {
    rng: Rng,
    started: Instant,
    injected_bug: Option<InjectedBug>,
    /// Whether nodes are lost and pods evicted sooner than by default.
    has_short_times: bool,
    dialer: Arc<dyn NodeDialer>,
    budgets: Budgets,
    /// How much later than the replica the caches of a master hear of something.
    lag: Arc<Mutex<BTreeMap<Place, Duration>>>,
    skew: Arc<Mutex<BTreeMap<Place, i64>>>,
    /// A planted bug: the node of which the controllers know only the stored Lease.
    forgotten: Option<Forgotten>,
    /// Where the API is also served over TLS, if it is.
    pub(crate) https: Option<Https>,
}

impl Masters {
    pub(crate) fn new(rng: &Rng, injected_bug: Option<InjectedBug>) -> Self {
        Self {
            rng: rng.fork(),
            started: Instant::now(),
            injected_bug,
            has_short_times: true,
            dialer: Arc::new(NoNodes),
            budgets: Arc::new(|_| None),
            lag: Arc::default(),
            skew: Arc::default(),
            forgotten: None,
            https: None,
        }
    }

    /// The same, but they wait for silent nodes as long as `kontiki server` does by default.
    pub(crate) fn with_default_times(self) -> Self {
        Self { has_short_times: false, ..self }
    }

    /// The same with a planted bug: once a node is named there, leaders count from its stored Lease.
    pub(crate) fn forgetting(self, forgotten: Option<Forgotten>) -> Self {
        Self { forgotten, ..self }
    }

    /// The same, with agents that respond.
    pub(crate) fn dialing(self, dialer: Arc<dyn NodeDialer>) -> Self {
        Self { dialer, ..self }
    }

    /// The same, with memory budgets.
    pub(crate) fn with_budgets(self, budgets: Budgets) -> Self {
        Self { budgets, ..self }
    }

    /// The same, serving over TLS too.
    pub(crate) fn serving(self, https: Https) -> Self {
        Self { https: Some(https), ..self }
    }

    /// What is started beside every store.
    pub(crate) fn tenant(&self) -> Tenant {
        let masters = self.clone();
        Arc::new(move |net, process| masters.begin(net, process))
    }

    /// What a user or a node has around.
    pub(crate) fn env(&self, place: Place) -> Env {
        let (rng, clocks) = (self.rng.fork(), self.clone());
        Env::new(move || clocks.now(place), move || rng.bits())
    }

    /// From now on the caches of a master are late by so much.
    pub(crate) fn lag(&self, master: Place, by: Duration) {
        self.lag.lock().insert(master, by);
    }

    /// From now on the clock of a place is wrong by so much.
    pub(crate) fn set_clock(&self, place: Place, millis: i64) {
        self.skew.lock().insert(place, millis);
    }

    /// Caches are late no more, and clocks nearly right.
    pub(crate) fn heal(&self) {
        self.lag.lock().clear();
        self.skew.lock().clear();
    }

    fn now(&self, place: Place) -> Timestamp {
        let passed = i64::try_from(self.started.elapsed().as_millis()).unwrap_or(i64::MAX);
        let usual = i64::try_from(place % 3).unwrap_or_default() * i64::try_from(SKEW.as_millis()).unwrap_or_default();
        let skew = self.skew.lock().get(&place).copied().unwrap_or(usual);
        Timestamp::from_millisecond(BEGINNING * 1000 + passed + skew).expect("a time of this century")
    }

    fn begin(&self, net: &Net, process: Process) {
        let member = process.member;
        let env = self.env(member).with(self.injected_bug);
        let end = process.end.clone();
        let api = self.start(process, address_of(member), env);
        if let Some(bytes) = (self.budgets)(member) {
            api.set_memory_budget(bytes);
        }

        net.open_api(member, Routes::from(api.router()).into(), end.clone());
        if let Some(https) = &self.https {
            https.serve(member, api.router(), end);
        }
    }

    /// Starts API server, controllers and scheduler on a store. The caller serves the API.
    pub(crate) fn start(&self, process: Process, address: IpAddr, env: Env) -> ApiServer {
        let master = identity(process.member, address);
        let args = self.flags();
        let assembly = Assembly { store: &process.store, master: &master, args: &args, env, resolvers: Vec::new() };
        let api = assembly.api_server(&KEYS, [42; 32], self.dialer.clone()).expect("an API server");

        let mut components = assembly.components(&api).expect("controllers and a scheduler");
        self.add_faults(&mut components, &api, &process);
        if self.has_short_times {
            // The flags allow no times as short as these.
            components.controllers.options.node_grace = SHORT_GRACE;
            components.controllers.options.eviction_after = SHORT_TOLERATION;
            components.controllers.options.unobserved_node_grace = None;
        }
        tokio::spawn(components.run(watch::channel(KEYS.clone()).1, process.end.clone()));

        let server = api.clone();
        tokio::spawn(async move {
            process.end.cancelled().await;
            server.begin_shutdown();
        });
        api
    }

    /// The flags of `kontiki server`. The environment has no part in them.
    fn flags(&self) -> ServerArgs {
        let mut line = vec!["server".to_owned(), format!("--terminated-pod-gc-threshold={TERMINATED_PODS_KEPT}")];
        if self.has_short_times {
            let seconds = SHORT_TOLERATION.as_secs();
            line.push(format!("--default-not-ready-toleration-seconds={seconds}"));
            line.push(format!("--default-unreachable-toleration-seconds={seconds}"));
        }
        let command = ServerArgs::augment_args(Command::new("server")).mut_args(|flag| flag.env(None::<&str>));
        ServerArgs::from_arg_matches(&command.get_matches_from(line)).expect("valid flags")
    }

    /// Lets the caches lag, a pause block the requests, and the leader forget heartbeats.
    fn add_faults(&self, components: &mut Components, api: &ApiServer, process: &Process) {
        let Components { controllers, scheduler_client, .. } = components;
        let Process { member, hold, .. } = process;
        let source = controllers.source.clone();
        controllers.source = Arc::new(Late { source, masters: self.clone(), member: *member, hold: hold.clone() });

        controllers.reader = pausable(controllers.reader.clone(), controllers::IDENTITY.component, hold);
        controllers.client_for = naming_the_term(controllers.client_for.clone(), &controllers::IDENTITY, process);
        *scheduler_client = naming_the_term(scheduler_client.clone(), &scheduler::IDENTITY, process);

        if let Some(forgotten) = self.forgotten.clone() {
            let api = api.clone();
            controllers.options.renewals = Some(Renewals::new(move |node, stored| {
                if forgotten.get().is_some_and(|name| *name == node) { stored } else { api.last_renewal(node, stored) }
            }));
        }
    }
}

fn identity(member: Place, address: IpAddr) -> Master {
    let settings = Settings {
        service_cidr: SERVICE_CIDR.to_owned(),
        cluster_cidr: CLUSTER_CIDR.to_owned(),
        cluster_domain: "cluster.local".to_owned(),
        ..Settings::default()
    };
    let ports = Ports { api: API_PORT, client: CLIENT_PORT, peer: PEER_PORT };
    Master::new(settings, member, name(member), address, ports, false)
}

/// The address that a master advertises.
pub(crate) fn address_of(member: Place) -> IpAddr {
    IpAddr::from([10, 0, 0, u8::try_from(member % 250).unwrap_or_default() + 1])
}

/// By this the manager of a field names the term in which it wrote.
pub(crate) const IN_TERM: &str = ".term-";

/// Makes clients whose field manager names their term, so that the history shows it.
fn naming_the_term(client_for: ClientFactory, who: &'static Identity, process: &Process) -> ClientFactory {
    let member = process.member;
    let hold = process.hold.clone();
    Arc::new(move |term| pausable(client_for(term), &format!("{}{IN_TERM}{term}.m{member}", who.component), &hold))
}

/// Wraps a client, so that its requests have this User-Agent and wait while the process is paused.
fn pausable(client: kube::Client, agent: &str, hold: &Hold) -> kube::Client {
    let agent = HeaderValue::from_str(agent).expect("a header");
    let hold = hold.clone();
    let service = tower::service_fn(move |mut request: Request<kube::client::Body>| {
        request.headers_mut().insert(header::USER_AGENT, agent.clone());
        let client = client.clone();
        hold.clone().keep(async move { client.send(request).await })
    });
    kube::Client::new(service, "default")
}

struct NoNodes;

#[async_trait]
impl NodeDialer for NoNodes {
    async fn connect(&self, name: &str, _: IpAddr, _: u16) -> io::Result<Box<dyn Connection>> {
        Err(io::Error::other(format!("node {name} is a simulated one")))
    }
}

/// Delays the events of a source, and more so if the master lags. They stay in order.
struct Late {
    source: Arc<dyn Source>,
    masters: Masters,
    member: Place,
    hold: Hold,
}

impl Source for Late {
    fn list_and_watch(&self, selection: Selection) -> BoxStream<'static, SourceEvent> {
        self.relist_and_watch(selection, Vec::new())
    }

    fn relist_and_watch(&self, selection: Selection, known: Vec<Arc<StoredObject>>) -> BoxStream<'static, SourceEvent> {
        let (masters, member, hold) = (self.masters.clone(), self.member, self.hold.clone());
        let rng = masters.rng.fork();
        let mut last = Instant::now();
        let late = self.source.relist_and_watch(selection, known).map(move |event| {
            let lag = masters.lag.lock().get(&member).copied().unwrap_or_default();
            let jitter = rng.millis(0..USUAL_LAG_MS);
            // A list is what is there now; only what follows it can be late.
            let is_list = matches!(event, SourceEvent::Reset(..));
            last = if is_list { Instant::now() } else { last.max(Instant::now() + lag + jitter) };
            let due = last;
            hold.clone().keep(async move {
                tokio::time::sleep_until(due).await;
                event
            })
        });
        late.buffered(UNDER_WAY_MAX).boxed()
    }

    /// Every other leader lists again instead, so that both ways to catch up are tested.
    fn request_bookmarks(&self) -> Option<i64> {
        if self.masters.rng.bits().is_multiple_of(2) { self.source.request_bookmarks() } else { None }
    }
}

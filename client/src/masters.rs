//! Tracks a cluster's masters and their health.
//!
//! Each master is probed with `GET /readyz` over TLS every 200 ms, with a timeout that follows its response time. A ready
//! master nearby sends [`Heartbeats`] at that rate instead, each of which counts as a probe. One
//! that misses two probes is *dead*: its connections are closed ([`Choice::life`]) as soon as another master is
//! available. If none responds, this machine may be the one that is stalled, so nothing is closed. A master that
//! responds but is not ready gets no new requests while another is ready. Its connections are closed only if that
//! persists, so that a graceful shutdown can drain them, or sooner if it has no quorum. Masters are discovered from the
//! EndpointSlice `default/kubernetes`. The initial addresses are kept forever, so that a cluster that shrank and grew
//! again is still found. Others are kept for an hour after they have left the slice.
//!
//! While another master is ready, some probes and heartbeats are padded, so a path that drops large packets counts as dead.
//!
//! A master behind 1:1 NAT has an external address too, which is probed like a further master and chosen only if no other is as good.
//!
//! A dead master may only be slow. Whoever cannot repeat its requests waits for [`Masters::lost`] before it closes a connection.
//!
//! This module neither sends nor retries requests: see [`crate::balancer`] and [`crate::proxy`].

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use http::HeaderValue;
use hyper::body::Incoming;
use parking_lot::{Mutex, RwLock};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::connection::{self, Connection, Dial, tcp};
use crate::tls;

mod etag;
mod heartbeats;
mod learn;
mod loss;
mod observed_address;
mod spread;
mod timeouts;

pub use etag::ETAG;
pub use heartbeats::Heartbeats;
pub use loss::LostMaster;
pub use observed_address::ObservedAddress;
use timeouts::Timeouts;

/// The name every API server certificate carries.
pub const SERVER_NAME: &str = "kubernetes";
/// Lists the masters' addresses, as JSON, to any authenticated user.
pub const DISCOVERY_PATH: &str = "/kontiki/v1/masters";
const PROBE_PERIOD: Duration = Duration::from_millis(200);
const FAILURES_UNTIL_DEAD: u32 = 2;
/// After this long without readiness, and with another master ready throughout, a master is cut off although it answers.
const UNREADY_UNTIL_CUT: Duration = Duration::from_secs(2);
/// A master leaves the EndpointSlice ten seconds into an outage. When it is back it may be the only one that can be reached, and then no
/// other can tell of its return.
const UNLISTED_UNTIL_FORGOTTEN: Duration = Duration::from_secs(60 * 60);
/// What `/readyz` says without a quorum, or on a master that the others find impaired.
const LEADERLESS: &[u8] = b"[-]etcd failed";

/// What is known of a master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// Not asked yet.
    Unknown,
    /// Answers, and is ready.
    Ready,
    /// Answers, and is not ready.
    Unready,
    /// Answers, and has no quorum or is impaired: a fault may have cut it off from the other masters, and not from here.
    Leaderless,
    /// A connection broke or a probe failed once: nothing new goes there until the next probe.
    Suspect,
    /// At least two probes in a row got no answer.
    Dead,
}

/// A master picked for a request or a stream.
#[derive(Clone, Debug)]
pub struct Choice {
    /// Where it listens.
    pub address: SocketAddr,
    /// Cancelled when the master is found dead: whatever hangs on it must be dropped.
    pub life: CancellationToken,
}

/// No master answered in time.
#[derive(Debug, thiserror::Error)]
#[error("no master answers ({tried}): check that the cluster runs and that this machine reaches it")]
pub struct NoMaster {
    tried: String,
}

/// All masters with their health. Cheap to clone; the probes stop with the token given to [`Masters::start`].
#[derive(Clone)]
pub struct Masters {
    shared: Arc<Shared>,
}

impl std::fmt::Debug for Masters {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Masters").field(&self.list()).finish()
    }
}

struct Shared {
    seeds: Vec<SocketAddr>,
    dial: Arc<Dial>,
    name: ServerName<'static>,
    tls: RwLock<Arc<ClientConfig>>,
    table: Mutex<Table>,
    changed: watch::Sender<u64>,
    new_etag: Notify,
    offers_tunnels: AtomicBool,
    is_lenient: AtomicBool,
    tasks: TaskTracker,
    shutdown: CancellationToken,
}

#[derive(Default)]
struct Table {
    masters: BTreeMap<SocketAddr, Master>,
    preferred: Option<SocketAddr>,
    /// The external addresses of the listed masters.
    external: BTreeSet<SocketAddr>,
    /// When the ETag or the health of a master last changed.
    news_at: Option<Instant>,
    /// The hash of this node's name, if that ranks the masters.
    spread: Option<u64>,
    /// Since when no master is ready, and when the last such outage ended.
    outage_began: Option<Instant>,
    outage_ended: Option<Instant>,
}

struct Master {
    health: Health,
    failures: u32,
    /// When it last became ready.
    ready_since: Instant,
    unready_since: Option<Instant>,
    /// When it last responded after it had been dead.
    returned_at: Option<Instant>,
    unlisted_since: Option<Instant>,
    /// What hung on it when it was found dead has been cut.
    was_cut: bool,
    /// The last TCP handshake of a probe succeeded. The kernel completes it however busy the master is.
    is_reachable: bool,
    /// Its responses or heartbeats have lately taken long.
    is_late: bool,
    /// From its last response.
    observed: Option<ObservedAddress>,
    etag: Option<HeaderValue>,
    life: CancellationToken,
    /// Ends the probing of a master that left.
    removed: CancellationToken,
    probe_now: Arc<Notify>,
}

impl Masters {
    /// Begins to probe `addresses` and to learn of others. `tls` needs a client certificate only for learning.
    pub fn start(addresses: Vec<SocketAddr>, tls: Arc<ClientConfig>, shutdown: CancellationToken) -> Self {
        Self::start_over(Arc::new(tcp), addresses, tls, shutdown)
    }

    /// The same over connections of another kind.
    pub fn start_over(
        dial: Arc<Dial>,
        addresses: Vec<SocketAddr>,
        tls: Arc<ClientConfig>,
        shutdown: CancellationToken,
    ) -> Self {
        let name = ServerName::try_from(SERVER_NAME).expect("a constant DNS name").to_owned();
        let shared = Shared {
            seeds: addresses.clone(),
            dial,
            name,
            tls: RwLock::new(tls),
            table: Mutex::default(),
            changed: watch::channel(0).0,
            new_etag: Notify::new(),
            offers_tunnels: AtomicBool::new(false),
            is_lenient: AtomicBool::new(false),
            tasks: TaskTracker::new(),
            shutdown,
        };
        let masters = Self { shared: Arc::new(shared) };
        masters.set(addresses);
        let learner = masters.clone();
        masters.spawn(async move { learn::run(learner).await });
        masters
    }

    /// A ready master, the same as last time as long as it is ready. Waits until `deadline` for one.
    pub async fn pick(&self, deadline: Instant) -> Result<Choice, NoMaster> {
        let mut changed = self.shared.changed.subscribe();
        loop {
            changed.mark_unchanged();
            if let Some(choice) = self.shared.table.lock().choose() {
                return Ok(choice);
            }
            tokio::select! {
                _ = changed.changed() => {}
                () = tokio::time::sleep_until(deadline) => return Err(self.none()),
                () = self.shared.shutdown.cancelled() => return Err(self.none()),
            }
        }
    }

    /// For a simulated node, which shares its thread with a thousand others: from now on it reads heartbeats and probes once a second,
    /// and its timeouts are seconds. The masters send it the same heartbeats.
    pub fn be_lenient(&self) {
        self.shared.is_lenient.store(true, Ordering::Relaxed);
    }

    /// Begins to probe a master that none of the known ones has listed.
    pub fn introduce(&self, address: SocketAddr) {
        self.set([address]);
    }

    /// Says that a connection to `address` broke: nothing goes there until a probe succeeds.
    pub fn suspect(&self, address: SocketAddr) {
        let mut table = self.shared.table.lock();
        if let Some(master) = table.masters.get_mut(&address) {
            if matches!(master.health, Health::Ready | Health::Unready | Health::Leaderless | Health::Unknown) {
                master.health = Health::Suspect;
            }
            master.probe_now.notify_one();
        }
        drop(table);
        self.bump();
    }

    /// All masters known, with their health.
    pub fn list(&self) -> Vec<(SocketAddr, Health)> {
        self.shared.table.lock().masters.iter().map(|(address, master)| (*address, master.health)).collect()
    }

    /// Uses another certificate from now on, for new connections.
    pub fn set_tls(&self, tls: Arc<ClientConfig>) {
        *self.shared.tls.write() = tls;
    }

    /// The certificates that new connections present and trust.
    pub fn tls(&self) -> Arc<ClientConfig> {
        self.shared.tls.read().clone()
    }

    pub(crate) fn dial(&self) -> &Dial {
        &*self.shared.dial
    }

    pub(crate) fn server_name(&self) -> ServerName<'static> {
        self.shared.name.clone()
    }

    /// Runs a task that ends with the shutdown token at the latest.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let shutdown = self.shared.shutdown.clone();
        self.shared.tasks.spawn(FutureExt::boxed(async move {
            tokio::select! { () = task => {}, () = shutdown.cancelled() => {} }
        }));
    }

    /// The listed masters are now these and the seeds.
    fn set(&self, addresses: impl IntoIterator<Item = SocketAddr>) {
        let wanted: BTreeSet<_> = addresses.into_iter().chain(self.shared.seeds.iter().copied()).collect();
        let mut table = self.shared.table.lock();
        table.masters.retain(|address, master| {
            let keep = master.is_kept(wanted.contains(address), Instant::now());
            if !keep {
                master.removed.cancel();
                master.life.cancel();
            }
            keep
        });
        for address in wanted {
            if table.masters.contains_key(&address) {
                continue;
            }
            let master = Master::new();
            let (removed, probe_now) = (master.removed.clone(), master.probe_now.clone());
            table.masters.insert(address, master);
            let masters = self.clone();
            self.spawn(async move {
                tokio::select! { () = masters.probe(address, probe_now) => {}, () = removed.cancelled() => {} }
            });
        }
        drop(table);
        self.bump();
    }

    async fn probe(&self, address: SocketAddr, probe_now: Arc<Notify>) {
        let (mut connection, mut timeouts, mut was_ready) = (None, Timeouts::default(), false);
        for is_turn in heartbeats::turns_to_pad() {
            timeouts.is_lenient = self.shared.is_lenient.load(Ordering::Relaxed);
            let is_first = connection.is_none();
            let reply = match connection.take() {
                Some(open) => {
                    let wants_heartbeats = was_ready && timeouts.is_near();
                    let pads = was_ready && (is_turn || wants_heartbeats) && self.has_alternative(address);
                    self.ask(open, Instant::now() + timeouts.request(), wants_heartbeats, pads).await
                }
                None if self.list().contains(&(address, Health::Dead)) => self.ask_dead(address, &timeouts).await,
                None => self.connect_and_ask(address, &timeouts, false).await,
            };
            let reply = reply.inspect_err(|error| tracing::trace!(%address, %error, "probe failed")).ok();
            let mut heartbeats = None;
            let health = reply.map(|reply| {
                timeouts.record(reply.response_time, is_first);
                self.record_pace(address, &timeouts);
                self.record_observed(address, reply.observed);
                self.record_etag(address, reply.etag);
                (connection, heartbeats) = (Some(reply.connection), reply.heartbeats);
                reply.health
            });
            timeouts.count(health.is_some());
            was_ready = health == Some(Health::Ready);
            let again_at_once = self.record(address, health);
            if let Some(heartbeats) = heartbeats {
                if let Err(error) = self.listen(address, heartbeats, &mut timeouts, &probe_now).await {
                    tracing::trace!(%address, %error, "heartbeat missed");
                    connection = None;
                    self.record(address, None);
                }
            } else if !again_at_once {
                timeout(timeouts.pause(), probe_now.notified()).await.ok();
            }
        }
    }

    /// A dead master may only be far away, so one probe gets seconds. Ordinary probes run beside it, to notice a return at once.
    ///
    /// A master whose machine has accepted that one gets no others: it is only slow, and more connections would make it slower.
    async fn ask_dead(&self, address: SocketAddr, timeouts: &Timeouts) -> Result<Reply, connection::Error> {
        let ordinary = async {
            sleep(timeouts.request()).await;
            loop {
                let is_slow = self.shared.table.lock().masters.get(&address).is_some_and(|it| it.is_reachable);
                if !is_slow && let Ok(reply) = self.connect_and_ask(address, timeouts, false).await {
                    return reply;
                }
                sleep(timeouts.pause()).await;
            }
        };
        tokio::select! {
            biased;
            reply = self.connect_and_ask(address, timeouts, true) => reply,
            reply = ordinary => Ok(reply),
        }
    }

    async fn connect_and_ask(
        &self,
        address: SocketAddr,
        timeouts: &Timeouts,
        is_dead: bool,
    ) -> Result<Reply, connection::Error> {
        let begun = Instant::now();
        let dialed = timeout(timeouts.dial(is_dead), self.dial()(address)).await.map_err(io::Error::from).flatten();
        self.set_reachable(address, dialed.is_ok());
        let socket = dialed?;
        let patience = timeouts.first_request(begun.elapsed(), is_dead);
        let deadline = Instant::now() + patience;
        let open = Connection::over(socket, self.server_name(), tls::speaking(&self.tls(), b"http/1.1"));
        let connection = timeout_at(deadline, open).await.map_err(io::Error::from)??;
        // The small probe comes first, so that a master can still say that it is impaired.
        let reply = self.ask(connection, deadline, false, false).await?;
        if reply.health != Health::Ready || !self.has_alternative(address) {
            return Ok(reply);
        }
        self.ask(reply.connection, Instant::now() + patience, false, true).await
    }

    /// Without one, a master that only small requests reach is better than none.
    fn has_alternative(&self, address: SocketAddr) -> bool {
        self.shared.table.lock().has_alternative(address)
    }

    async fn ask(
        &self,
        mut connection: Connection,
        deadline: Instant,
        wants_heartbeats: bool,
        pads: bool,
    ) -> Result<Reply, connection::Error> {
        let (sent, mut request) = (Instant::now(), http::Request::get("/readyz"));
        if self.shared.offers_tunnels.load(Ordering::Relaxed) {
            request = request.header(ObservedAddress::OFFER, "offered");
        }
        if pads {
            request = request.header(Heartbeats::PADDING, Heartbeats::padding());
        }
        if wants_heartbeats {
            request = request.header(Heartbeats::HEADER, "wanted");
        }
        let response = timeout_at(deadline, connection.send(SERVER_NAME, request)).await.map_err(io::Error::from)??;
        let (head, body) = response.into_parts();
        let (text, heartbeats) = match head.status.is_success() && head.headers.contains_key(Heartbeats::HEADER) {
            true => (bytes::Bytes::new(), Some(body)),
            false => (timeout_at(deadline, connection::read(body)).await.map_err(io::Error::from)??, None),
        };
        let health = match head.status.is_success() {
            true => Health::Ready,
            false if text.split(|byte| *byte == b'\n').any(|line| line.starts_with(LEADERLESS)) => Health::Leaderless,
            false => Health::Unready,
        };
        let observed =
            head.headers.get(ObservedAddress::HEADER).and_then(|text| ObservedAddress::parse(text.to_str().ok()?));
        // A copy, because the original keeps the connection's buffer allocated.
        let etag = head.headers.get(ETAG).and_then(|text| HeaderValue::from_bytes(text.as_bytes()).ok());
        Ok(Reply { connection, health, observed, etag, heartbeats, response_time: sent.elapsed() })
    }

    /// Notes the outcome of a probe; `None` is no answer. True: ask again at once, to know soon.
    fn record(&self, address: SocketAddr, health: Option<Health>) -> bool {
        let mut table = self.shared.table.lock();
        let another_ready = table.has_alternative(address);
        let Some(master) = table.masters.get_mut(&address) else { return false };
        let before = master.health;
        let again_at_once = master.record(health, another_ready, Instant::now());
        let after = master.health;
        if before != after {
            table.news_at = Some(Instant::now());
            table.track_outage(Instant::now());
            drop(table);
            tracing::debug!(%address, ?before, ?after, "health of a master changed");
            self.bump();
        }
        again_at_once
    }

    fn record_pace(&self, address: SocketAddr, timeouts: &Timeouts) {
        if let Some(master) = self.shared.table.lock().masters.get_mut(&address) {
            master.is_late = !timeouts.is_near();
        }
    }

    fn bump(&self) {
        self.shared.changed.send_modify(|count| *count = count.wrapping_add(1));
    }

    pub(crate) fn none(&self) -> NoMaster {
        let tried: Vec<_> = self.list().into_iter().map(|(address, health)| format!("{address} {health:?}")).collect();
        NoMaster { tried: tried.join(", ") }
    }
}

/// The response to a probe. Only a connection that brought one is kept.
struct Reply {
    connection: Connection,
    health: Health,
    observed: Option<ObservedAddress>,
    etag: Option<HeaderValue>,
    /// The body, if it consists of heartbeats.
    heartbeats: Option<Incoming>,
    response_time: Duration,
}

impl Table {
    fn has_alternative(&self, address: SocketAddr) -> bool {
        self.masters.iter().any(|(other, master)| *other != address && master.health == Health::Ready)
    }

    /// The preferred one while it is ready; else another ready one; else one that answers at least, when none is ready:
    /// a master without a leader holds a request until there is one.
    fn choose(&mut self) -> Option<Choice> {
        let health = |table: &Self, wanted| {
            let mut found: Vec<SocketAddr> = table
                .masters
                .iter()
                .filter(|(_, master)| master.health == wanted)
                .map(|(address, _)| *address)
                .collect();
            if found.iter().any(|address| !table.external.contains(address)) {
                found.retain(|address| !table.external.contains(address));
            }
            // Nodes stay spread, since all of them would move at once.
            if table.spread.is_none() && found.iter().any(|address| !table.masters[address].is_late) {
                found.retain(|address| !table.masters[address].is_late);
            }
            found
        };
        for wanted in [Health::Ready, Health::Unready, Health::Leaderless] {
            let mut found = health(self, wanted);
            let moves = self.rank(&mut found);
            let address = self.preferred.filter(|address| !moves && found.contains(address)).or(found.first().copied());
            if let Some(address) = address {
                self.preferred = Some(address);
                return Some(Choice { address, life: self.masters[&address].life.clone() });
            }
            // A master not heard of yet may be ready: wait for its first probe before settling for less.
            if self.masters.values().any(|master| matches!(master.health, Health::Unknown | Health::Suspect)) {
                return None;
            }
        }
        None
    }
}

impl Master {
    fn new() -> Self {
        Self {
            health: Health::Unknown,
            failures: 0,
            ready_since: Instant::now(),
            unready_since: None,
            returned_at: None,
            unlisted_since: None,
            was_cut: false,
            is_reachable: false,
            is_late: false,
            observed: None,
            etag: None,
            life: CancellationToken::new(),
            removed: CancellationToken::new(),
            probe_now: Arc::new(Notify::new()),
        }
    }

    fn record(&mut self, health: Option<Health>, another_ready: bool, now: Instant) -> bool {
        let was_leaderless = self.health == Health::Leaderless;
        if self.health == Health::Dead && health.is_some() {
            self.returned_at = Some(now);
        }
        match health {
            None => {
                self.failures += 1;
                self.health = if self.failures < FAILURES_UNTIL_DEAD { Health::Suspect } else { Health::Dead };
                if self.health == Health::Dead && another_ready && !self.was_cut {
                    self.was_cut = true;
                    self.cut();
                }
                return self.failures < FAILURES_UNTIL_DEAD;
            }
            Some(Health::Ready) if self.health == Health::Ready => {}
            Some(Health::Ready) => (self.ready_since, self.unready_since) = (now, None),
            Some(_) if !another_ready => self.unready_since = None,
            Some(health) => {
                let since = *self.unready_since.get_or_insert(now);
                // Without a quorum it finishes none of its requests. It has waited out an election before it says so, so one more
                // probe, made at once, is enough.
                let is_confirmed = health == Health::Leaderless && was_leaderless;
                if is_confirmed || now.duration_since(since) >= UNREADY_UNTIL_CUT {
                    self.unready_since = Some(now);
                    self.cut();
                }
            }
        }
        self.failures = 0;
        self.was_cut = false;
        self.health = health.unwrap_or(Health::Unknown);
        self.health == Health::Leaderless && !was_leaderless
    }

    /// Records whether discovery lists this master. False: it has not for so long that the master is forgotten.
    fn is_kept(&mut self, is_listed: bool, now: Instant) -> bool {
        self.unlisted_since = (!is_listed).then(|| self.unlisted_since.unwrap_or(now));
        self.unlisted_since.is_none_or(|since| now.duration_since(since) < UNLISTED_UNTIL_FORGOTTEN)
    }

    fn cut(&mut self) {
        std::mem::take(&mut self.life).cancel();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Probe outcomes as letters: r ready, u answers unready, l without a leader, x no answer. Result: health, and how often it
    /// was cut.
    fn check(outcomes: &str, another_ready: bool, expect: (Health, usize)) {
        let mut master = Master::new();
        let mut now = Instant::now();
        let mut cuts = 0;
        for letter in outcomes.chars() {
            let life = master.life.clone();
            let health = match letter {
                'r' => Some(Health::Ready),
                'u' => Some(Health::Unready),
                'l' => Some(Health::Leaderless),
                _ => None,
            };
            master.record(health, another_ready, now);
            now += PROBE_PERIOD;
            cuts += usize::from(life.is_cancelled());
        }
        assert_eq!((master.health, cuts), expect, "after {outcomes}");
    }

    #[tokio::test]
    async fn new_requests_leave_a_late_master_only_for_a_prompt_one() {
        let [first, second] = [1, 2].map(|host: u8| SocketAddr::from(([10, 0, 0, host], 6443)));
        let ready = |address| (address, Master { health: Health::Ready, ..Master::new() });
        let mut table =
            Table { masters: [first, second].map(ready).into(), preferred: Some(first), ..Table::default() };

        for (late, expected) in [(vec![first, second], first), (vec![first], second), (vec![], second)] {
            for (address, master) in &mut table.masters {
                master.is_late = late.contains(address);
            }
            assert_eq!(table.choose().unwrap().address, expected, "{late:?}");
        }
    }

    #[tokio::test]
    async fn a_master_is_cut_after_two_probes_without_answer() {
        check("r", true, (Health::Ready, 0));
        check("rx", true, (Health::Suspect, 0));
        check("rxr", true, (Health::Ready, 0));
        check("rxx", true, (Health::Dead, 1));
        check("rxxxxx", true, (Health::Dead, 1));
        check("rxxrxx", true, (Health::Dead, 2));
        check("rxxxxx", false, (Health::Dead, 0));
    }

    #[tokio::test]
    async fn a_master_that_is_not_ready_is_cut_only_when_it_lasts_and_another_is_ready() {
        check("ruuuu", true, (Health::Unready, 0));
        check("ruuuuuuuuuuu", true, (Health::Unready, 1));
        check("ruuuuuuuuuuu", false, (Health::Unready, 0));
        check("rl", true, (Health::Leaderless, 0));
        check("rll", true, (Health::Leaderless, 1));
        check("rllllllll", false, (Health::Leaderless, 0));
    }

    #[tokio::test]
    async fn a_lost_quorum_is_confirmed_at_once_and_only_once() {
        let (mut master, now) = (Master::new(), Instant::now());
        let life = master.life.clone();
        assert!(master.record(Some(Health::Leaderless), true, now) && !life.is_cancelled());
        assert!(!master.record(Some(Health::Leaderless), true, now) && life.is_cancelled());
    }

    #[tokio::test]
    async fn a_master_is_forgotten_after_an_unbroken_hour_outside_the_list() {
        let (mut master, start) = (Master::new(), Instant::now());
        let steps = [(0, false), (59, false), (60, true), (61, false), (120, false), (121, false)];
        let kept =
            steps.map(|(minutes, is_listed)| master.is_kept(is_listed, start + Duration::from_secs(60 * minutes)));
        assert_eq!(kept, [true, true, true, true, true, false]);
    }

    #[test]
    fn an_external_address_is_chosen_only_while_no_other_is_ready() {
        let [own, external] = [1, 2].map(|host: u8| SocketAddr::from(([127, 0, 0, host], 6443)));
        let mut table = Table { external: BTreeSet::from([external]), ..Table::default() };
        table.masters.insert(external, Master { health: Health::Ready, ..Master::new() });
        for (health, expected) in [(Health::Dead, external), (Health::Ready, own), (Health::Unready, external)] {
            table.masters.insert(own, Master { health, ..Master::new() });
            assert_eq!(table.choose().unwrap().address, expected, "{health:?}");
        }
    }

    #[test]
    fn the_choice_sticks_and_falls_back_to_one_that_answers() {
        let address = |n: u8| SocketAddr::from(([127, 0, 0, n], 6443));
        let mut table = Table::default();
        for (n, health) in [(1, Health::Dead), (2, Health::Ready), (3, Health::Ready)] {
            table.masters.insert(address(n), Master { health, ..Master::new() });
        }
        let first = table.choose().unwrap().address;
        assert!((0..20).all(|_| table.choose().unwrap().address == first));
        for master in table.masters.values_mut() {
            master.health = Health::Unready;
        }
        assert_eq!(table.choose().unwrap().address, first);
        table.masters.get_mut(&address(1)).unwrap().health = Health::Unknown;
        assert!(table.choose().is_none(), "one not asked yet may be ready");
    }

    #[tokio::test]
    async fn of_equally_slow_masters_the_first_to_recover_cuts_no_other() {
        let (mut master, start) = (Master::new(), Instant::now());
        let life = master.life.clone();
        master.record(Some(Health::Unready), false, start);
        master.record(Some(Health::Unready), true, start + UNREADY_UNTIL_CUT * 5);
        assert!(!life.is_cancelled());
    }
}

//! One store run: a minute of clients, watchers and faults, then healing, then the invariant checks.

use std::{
    cell::Cell,
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    panic,
    sync::{Arc, Once},
    time::Duration,
};

use parking_lot::Mutex;
use proto::etcdserverpb::{HashKvRequest, maintenance_client::MaintenanceClient};
use store::{Store, env::InjectedBug};
use tokio::{runtime::RngSeed, task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;

use crate::{
    cluster::{Cluster, LIMITS, Settings},
    disk::Wear,
    faults::{self, Injected, Schedule},
    history::{History, Told},
    invariants::{self, Evidence},
    lease_holder,
    network::{self, Traversed},
    rng::Rng,
    truth::Truth,
    watcher::{self, Log},
    workload::{Client, FIRST_CLIENT},
};

const CLIENTS: u64 = 4;
const WATCHERS: u64 = 2;
const FIRST_WATCHER: u64 = 2000;
/// How long faults are injected.
pub(crate) const TORMENT: Duration = Duration::from_secs(60);
/// How soon after the last fault everything works again.
const RECOVERY: Duration = Duration::from_secs(15);

/// What a run was like.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) operations: u64,
    pub(crate) acknowledged: u64,
    pub(crate) unknown: u64,
    pub(crate) terms: u64,
    pub(crate) restarts: u64,
    pub(crate) resumed: u64,
    pub(crate) injected: Injected,
    /// How often a fault came upon another.
    pub(crate) overlaps: u64,
    pub(crate) traversed: Traversed,
    pub(crate) wear: Wear,
    /// Members that joined, and members that left.
    pub(crate) changes: (u64, u64),
    pub(crate) simulated: Duration,
    /// How many members the cluster began with.
    pub(crate) members: u64,
    /// For how long the run had a core.
    pub(crate) core: Duration,
    /// Of everything clients and watchers saw, and when.
    pub(crate) fingerprint: u64,
}

/// The faults that a seed stands for. Every fourth seed has partial failures too.
pub(crate) fn schedule_of(seed: u64) -> Schedule {
    faults::draw(&Rng::new(!seed), TORMENT, seed.is_multiple_of(4))
}

/// Runs one seed with the faults given. An error names what was violated.
pub(crate) fn run(seed: u64, schedule: Schedule, injected_bug: Option<InjectedBug>) -> Result<Report, String> {
    let before = core_time();
    let report = in_simulated_time(seed, injected_bug.is_some(), simulate(seed, schedule, injected_bug))?;
    Ok(Report { core: core_time().saturating_sub(before), ..report })
}

/// For how long this thread has had a core.
fn core_time() -> Duration {
    let told = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    Duration::from_nanos(told.split(' ').next().and_then(|nanos| nanos.parse().ok()).unwrap_or_default())
}

/// Runs on one thread, where time passes only when there is nothing else to do. Nothing may be left of it then: members that
/// hold themselves up are a leak of the product's, too. A task that panics fails the run, unless a bug is planted: that is for the
/// invariants to find.
pub(crate) fn in_simulated_time<T>(
    seed: u64,
    has_bug: bool,
    simulation: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    take_panic();
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let seeded = builder.enable_time().start_paused(true).rng_seed(RngSeed::from_bytes(&seed.to_be_bytes()));
    let outcome = seeded.build().expect("a runtime").block_on(simulation);
    assert!(network::is_gone(), "something outlives the run, and with it all of its members");
    take_panic().filter(|_| !has_bug).map_or(outcome, |panic| Err(format!("no task panics: {panic}")))
}

/// The first panic of this thread since the last call. The runtime swallows those of tasks that nobody waits for.
fn take_panic() -> Option<String> {
    thread_local!(static FIRST: Cell<Option<String>> = const { Cell::new(None) });
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            FIRST.set(FIRST.take().or_else(|| Some(info.to_string())));
            before(info);
        }));
    });
    FIRST.take()
}

#[test]
fn a_panic_that_nobody_minds_fails_the_run() {
    let outcome = in_simulated_time(1, false, async { Ok(tokio::spawn(async { panic!("planted") }).await.is_err()) });
    assert!(outcome.unwrap_err().contains("planted"));
}

/// Looks again after each pause, in simulated time, until `check` is content. The last complaint is the error when it is not
/// within the limit.
pub(crate) async fn within(
    limit: Duration,
    pause: Duration,
    mut check: impl AsyncFnMut() -> Result<(), String>,
) -> Result<(), String> {
    let deadline = Instant::now() + limit;
    while let Err(complaint) = check().await {
        if Instant::now() > deadline {
            return Err(complaint);
        }
        tokio::time::sleep(pause).await;
    }
    Ok(())
}

pub(crate) type Leaders = Arc<Mutex<BTreeMap<u64, Vec<u64>>>>;

async fn simulate(seed: u64, schedule: Schedule, injected_bug: Option<InjectedBug>) -> Result<Report, String> {
    let rng = Rng::new(seed);
    let started = Instant::now();
    let members = if rng.one_in(4) { 5 } else { 3 };
    let cluster = Cluster::create(&rng, Settings { members, limits: LIMITS, injected_bug, tenant: None }).await;
    let _closing = cluster.net.closing();
    let (history, truth, leaders) = (History::default(), Truth::default(), Leaders::default());
    let stop = CancellationToken::new();
    let mut observers = JoinSet::new();
    observers.spawn(observe(cluster.clone(), ("k", "l"), truth.clone(), leaders.clone(), stop.clone()));
    let logs: Vec<Log> = (0..WATCHERS).map(|_| Log::default()).collect();
    for (at, log) in (FIRST_WATCHER..).zip(&logs) {
        observers.spawn(watcher::watch(cluster.clone(), rng.fork(), at, log.clone(), stop.clone()));
    }
    let stop_clients = CancellationToken::new();
    let mut clients = JoinSet::new();
    for id in 0..CLIENTS {
        let client = Client::new(&cluster, rng.fork(), history.clone(), id, started);
        clients.spawn(client.run(stop_clients.clone()));
    }
    let holder = tokio::spawn(lease_holder::hold(cluster.clone(), rng.fork(), stop_clients.clone()));
    let injected = faults::torment(cluster.clone(), schedule, TORMENT).await;
    let healed = started.elapsed();
    tokio::time::sleep(RECOVERY).await;
    stop_clients.cancel();
    while clients.join_next().await.is_some() {}
    let held = holder.await.map_err(|error| error.to_string())?;
    let settled = settle(&cluster, &truth, &logs).await;
    stop.cancel();
    while observers.join_next().await.is_some() {}
    if let Some(failure) = cluster.failures().first() {
        return Err(failure.clone());
    }
    settled?;
    let evidence = Evidence {
        operations: history.all(),
        story: truth.story(),
        contradictions: truth.contradictions(),
        heard: logs.iter().map(Log::all).collect(),
        hashes: hashes(&cluster).await?,
        leaders: leaders.lock().clone(),
    };
    works_again(&evidence, healed)?;
    judge(&evidence)?;
    held?;
    let report = report(&cluster, &evidence, injected, started.elapsed());
    Ok(Report { members, ..report })
}

/// Listens to every member that starts, and notes who leads.
pub(crate) async fn observe(
    cluster: Cluster,
    keys: (&'static str, &'static str),
    truth: Truth,
    leaders: Leaders,
    stop: CancellationToken,
) {
    let mut heard: BTreeMap<u64, u64> = BTreeMap::new();
    while !stop.is_cancelled() {
        for place in cluster.places() {
            let Some((generation, store)) = cluster.generation(place) else { continue };
            if heard.insert(place, generation) != Some(generation) {
                truth.listen(&store, place, keys);
            }
            cluster.expect_sound(place, &store);
            let leadership = *store.leadership().borrow();
            if leadership.acting {
                let mut leaders = leaders.lock();
                let of_term = leaders.entry(leadership.term).or_default();
                if !of_term.contains(&place) {
                    of_term.push(place);
                }
            }
        }
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
}

/// Waits until all members have the same, and every watcher has heard of it.
async fn settle(cluster: &Cluster, truth: &Truth, logs: &[Log]) -> Result<(), String> {
    within(RECOVERY, Duration::from_millis(100), async || {
        let revisions: BTreeMap<u64, Option<i64>> = cluster
            .places()
            .into_iter()
            .map(|place| (place, cluster.member(place).as_ref().map(Store::status).map(|status| status.revision)))
            .collect();
        let last = truth.story().last();
        let reached: Vec<i64> = logs.iter().map(Log::reached).collect();
        if revisions.values().all(|revision| *revision == Some(last)) && reached.iter().all(|at| *at >= last) {
            return Ok(());
        }
        let behind = revisions.iter().filter(|(_, revision)| **revision != Some(last));
        let behind: Vec<_> = behind.filter_map(|(place, _)| cluster.member(*place).map(|store| store.status())).collect();
        Err(format!(
            "everybody catches up: long after everything healed, members are at {revisions:?}, watchers at {reached:?}, the last revision is {last}: {behind:?}"
        ))
    })
    .await
}

pub(crate) async fn hashes(cluster: &Cluster) -> Result<BTreeMap<u64, (i64, u32)>, String> {
    let mut hashes = BTreeMap::new();
    for place in cluster.places() {
        let mut client = MaintenanceClient::new(cluster.net.client(FIRST_CLIENT, place));
        let answer = client.hash_kv(HashKvRequest { revision: 0 }).await;
        let answer = answer.map_err(|status| format!("member {place} gives no hash: {status}"))?.into_inner();
        hashes.insert(place, (answer.header.map_or(0, |header| header.revision), answer.hash));
    }
    Ok(hashes)
}

/// After everything healed, every client gets answers again.
fn works_again(evidence: &Evidence, healed: Duration) -> Result<(), String> {
    // A request of before may have to run into its deadline first.
    let from = healed + RECOVERY / 2;
    for client in 0..CLIENTS {
        let answers = |told: &Told| !matches!(told, Told::Unknown | Told::Refused);
        let mut later = evidence.operations.iter().filter(|one| one.client == client && one.began >= from).peekable();
        if later.peek().is_none() || !later.all(|one| answers(&one.told)) {
            return Err(format!(
                "clients are served again: client {client} is not, after everything has healed at {healed:?}"
            ));
        }
    }
    Ok(())
}

fn judge(evidence: &Evidence) -> Result<(), String> {
    if let Some(gap) = evidence.story.gap() {
        return Err(format!("every revision is told of: nobody was heard to tell of {gap}"));
    }
    let violated =
        invariants::ALL.iter().filter_map(|(name, check)| Some(format!("{name}: {}", check(evidence).err()?)));
    let violated: Vec<String> = violated.collect();
    if violated.is_empty() { Ok(()) } else { Err(violated.join("\n")) }
}

fn report(cluster: &Cluster, evidence: &Evidence, injected: Injected, simulated: Duration) -> Report {
    let told = |is: fn(&Told) -> bool| evidence.operations.iter().filter(|one| is(&one.told)).count() as u64;
    let mut hasher = DefaultHasher::new();
    format!("{:?} {:?} {:?}", evidence.operations, evidence.heard, evidence.hashes).hash(&mut hasher);
    Report {
        operations: evidence.operations.len() as u64,
        acknowledged: told(|told| matches!(told, Told::Written { .. })),
        unknown: told(|told| matches!(told, Told::Unknown)),
        terms: evidence.leaders.len() as u64,
        restarts: cluster.restarts(),
        resumed: evidence.heard.iter().flatten().filter(|heard| matches!(heard, watcher::Heard::Resumed(_))).count()
            as u64,
        injected,
        overlaps: cluster.overlaps(),
        traversed: cluster.net.traversed(),
        wear: cluster.wear(),
        changes: cluster.changes(),
        simulated,
        members: 0,
        core: Duration::ZERO,
        fingerprint: hasher.finish(),
    }
}

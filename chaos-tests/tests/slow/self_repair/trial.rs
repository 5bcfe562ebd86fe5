//! A cluster that loses and regains masters under writers.
//!
//! One writer creates ConfigMaps through the kubeconfig all the time. In each step, every master that stays up also has a writer
//! on its etcd port. The figures are judged at the end, so that a missed limit hides no later step.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use chaos_tests::{Cluster, cluster::TIMEOUT};
use kontiki_chaos::{History, Place, Writer};
use testing::eventually_blocking;

use super::{
    listing::{Listing, Master},
    tie_breaker::{self, TieBreaker},
};

/// The longest pause in writes, unless a step has a shorter limit for the store.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(2);
/// From a loss until the next master may fail.
const REPAIR_MAX: Duration = Duration::from_mins(1);
/// A master that returns waits a minute for its vote.
const RESTORE_MAX: Duration = Duration::from_mins(3);
const TIE_BREAKER_LEADS_MAX: Duration = Duration::from_secs(2);

const WRITE_EVERY: Duration = Duration::from_millis(50);
/// So many further writes show that a writer goes on.
const WRITES_AFTER: usize = 10;

pub(super) struct Trial {
    /// It is dropped before the cluster whose bridge it uses.
    tie_breaker: Option<TieBreaker>,
    pub(super) cluster: Cluster,
    api_writer: Writer,
    /// The masters that are down, in the order of their loss.
    down: Vec<String>,
    steps: Vec<Step>,
}

/// What the writers saw of one loss or return.
struct Step {
    what: String,
    began: Instant,
    /// All writers went on. The changes of the voters come later, and must fail no request.
    resumed: Instant,
    /// The voters were repaired.
    ended: Instant,
    store_pause_max: Duration,
    /// By the prefix of their keys.
    store_writes: BTreeMap<String, History>,
}

impl Trial {
    pub(super) fn start(cluster: Cluster, tie_breaker: Option<TieBreaker>) -> Self {
        tls_provider::provider().install_default().ok();
        let api_writer = Writer::through_kubeconfig(&cluster.dir(), &place("")).expect("the API writer starts");

        let trial = Self { tie_breaker, cluster, api_writer, down: Vec::new(), steps: Vec::new() };
        trial.until_repaired(TIMEOUT);
        trial
    }

    /// Waits for a leader other than the tie-breaker.
    pub(super) fn leader(&self) -> Master {
        eventually_blocking(TIMEOUT, || {
            let masters = Listing::read(&self.cluster)?.items;
            let leader = masters.iter().find(|master| master.role == "leader" && master.name != tie_breaker::NAME);
            leader.cloned().ok_or_else(|| format!("no master leads: {masters:?}"))
        })
    }

    pub(super) fn lose_leader(&mut self) {
        let leader = self.leader().name;
        let what = format!("the leader {leader} loses power");
        self.lose(&what, std::slice::from_ref(&leader), PAUSE_MAX, |trial| trial.power_off(&leader));
    }

    pub(super) fn lose_zone(&mut self, zone: &str, store_pause_max: Duration) {
        let masters = eventually_blocking(TIMEOUT, || Listing::read(&self.cluster)).items;
        let in_zone = masters.into_iter().filter(|master| master.zone.as_deref() == Some(zone));
        let victims = Vec::from_iter(in_zone.map(|master| master.name));
        assert!(!victims.is_empty(), "zone {zone} has no master");

        let what = format!("zone {zone} ({}) loses power", victims.join(", "));
        let target = if zone == tie_breaker::ZONE { tie_breaker::NAME.to_owned() } else { format!("zone/{zone}") };
        self.lose(&what, &victims, store_pause_max, |trial| trial.power_off(&target));
    }

    /// Measures a fault that takes these masters away.
    pub(super) fn lose(
        &mut self,
        what: &str,
        victims: &[String],
        store_pause_max: Duration,
        fault: impl FnOnce(&Self),
    ) {
        self.down.extend_from_slice(victims);
        self.measure(what, store_pause_max, REPAIR_MAX, |trial| fault(trial));
    }

    /// The master that was lost first returns last.
    pub(super) fn bring_all_back(&mut self) {
        self.down.rotate_left(1);
        let what = format!("the power returns to {}", self.down.join(", "));
        self.measure(&what, PAUSE_MAX, RESTORE_MAX, |trial| {
            for master in std::mem::take(&mut trial.down) {
                trial.power_on(&master);
            }
        });
    }

    /// Cuts the power of the remaining masters, starts all but the last leader, and waits until they take writes.
    pub(super) fn cold_start_without_the_leader(&mut self) {
        let leader = self.leader().name;
        let running = Vec::from_iter(self.names().into_iter().filter(|name| !self.down.contains(name)));
        for master in &running {
            self.power_off(master);
        }

        let began = Instant::now();
        for master in self.names().iter().filter(|name| **name != leader) {
            self.power_on(master);
        }
        self.until_writers_go_on(&BTreeMap::new());
        eprintln!("all have lost power, and start without {leader}: writes go on after {:.1?}", began.elapsed());
        self.down = vec![leader];
    }

    /// How long the tie-breaker has led, each time that it did.
    pub(super) fn tie_breaker_terms(&self) -> Vec<Duration> {
        self.tie_breaker.iter().flat_map(|tie_breaker| tie_breaker.terms(&self.cluster)).collect()
    }

    fn names(&self) -> Vec<String> {
        let masters = self.cluster.masters().into_iter().map(|(name, _)| name);
        masters.chain(self.tie_breaker.iter().map(|_| tie_breaker::NAME.to_owned())).collect()
    }

    /// The target is a master, the tie-breaker, or `zone/NAME`.
    fn power_off(&self, target: &str) {
        match &self.tie_breaker {
            Some(tie_breaker) if target == tie_breaker::NAME => tie_breaker.power_off(&self.cluster),
            _ => self.cluster.power_off(target),
        }
    }

    fn power_on(&mut self, master: &str) {
        match &mut self.tie_breaker {
            Some(tie_breaker) if master == tie_breaker::NAME => tie_breaker.power_on(&self.cluster),
            _ => self.cluster.power_on(master),
        }
    }

    fn measure(&mut self, what: &str, store_pause_max: Duration, limit: Duration, act: impl FnOnce(&mut Self)) {
        let staying = self.cluster.masters().into_iter().filter(|(name, _)| !self.down.contains(name));
        let mut writers = BTreeMap::new();
        for (name, address) in staying {
            let prefix = format!("/chaos/{}/{name}/", self.steps.len());
            let writer = Writer::through_etcd(&self.cluster.dir(), &[(name, address)], &place(&prefix));
            writers.insert(prefix, writer.expect("a writer starts"));
        }
        self.until_writers_go_on(&writers);

        let began = Instant::now();
        act(self);
        self.until_writers_go_on(&writers);
        let resumed = Instant::now();

        let listing = self.until_repaired(limit.saturating_sub(began.elapsed()));
        eprintln!("{what}: after {:.1?}, the voters are {}", began.elapsed(), listing.voters().join(", "));
        self.until_writers_go_on(&writers);
        let ended = Instant::now();

        let store_writes = writers.into_iter().map(|(prefix, writer)| (prefix, writer.finish())).collect();
        self.steps.push(Step { what: what.to_owned(), began, resumed, ended, store_pause_max, store_writes });
    }

    fn until_writers_go_on(&self, store_writers: &BTreeMap<String, Writer>) {
        let writers = store_writers.values().chain([&self.api_writer]);
        let goals = Vec::from_iter(writers.map(|writer| (writer, writer.acknowledged() + WRITES_AFTER)));
        eventually_blocking(TIMEOUT, || {
            let missing = Vec::from_iter(goals.iter().map(|(writer, goal)| goal.saturating_sub(writer.acknowledged())));
            let all_go_on = missing.iter().all(|count| *count == 0);
            all_go_on.then_some(()).ok_or_else(|| format!("the writers, that of the API last, lack {missing:?} writes"))
        });
    }

    /// Waits until as many voters may fail as in a new cluster of the running masters. If none is down, all must be healthy.
    fn until_repaired(&self, limit: Duration) -> Listing {
        let running = self.names().len() - self.down.len();
        let may_fail = (store::voters_among(running) - 1) / 2;

        eventually_blocking(limit, || {
            let listing = Listing::read(&self.cluster)?;
            let healthy = listing.items.iter().filter(|master| master.problem.is_none()).count();
            let is_repaired = listing.may_fail == Some(may_fail) && (!self.down.is_empty() || healthy == running);
            if is_repaired { Ok(listing) } else { Err(format!("{may_fail} voters should be dispensable: {listing:?}")) }
        })
    }

    /// Prints the figures, and fails if a write is lost or a limit was missed.
    pub(super) fn judge(self) {
        let terms = self.tie_breaker_terms();
        let api_writes = self.api_writer.finish();

        let mut missed = Vec::new();
        for step in &self.steps {
            let is_within_limits = step.report(&api_writes);
            if !is_within_limits {
                missed.push(step.what.as_str());
            }
        }

        if self.tie_breaker.is_some() {
            eprintln!("the tie-breaker has led {} times: {terms:.2?}", terms.len());
        }
        if terms.iter().any(|term| *term > TIE_BREAKER_LEADS_MAX) {
            missed.push("the tie-breaker leads");
        }

        assert_nothing_is_lost(&self.cluster, &api_writes, &self.steps);
        assert!(missed.is_empty(), "these have missed a limit, as the figures above show: {missed:?}");
    }
}

impl Step {
    /// Prints the figures, and returns whether they are within the limits.
    fn report(&self, api_writes: &History) -> bool {
        let pause = |writes: &History| writes.longest_gap(self.began, self.ended).1;
        let store_pause = self.store_writes.values().map(pause).max().expect("a master has stayed up");
        let api_pause = pause(api_writes);

        let failures = self.store_writes.values().chain([api_writes]).flat_map(|writes| &writes.unknown);
        let failed = failures.filter(|time| (self.resumed..self.ended).contains(*time)).count();

        eprintln!(
            "{}: the longest pause is {store_pause:.2?} in the store (limit {:?}) and {api_pause:.2?} through the kubeconfig \
             (limit {PAUSE_MAX:?}); {failed} requests failed after writes had resumed",
            self.what, self.store_pause_max
        );
        store_pause <= self.store_pause_max && api_pause <= PAUSE_MAX && failed == 0
    }
}

/// A write counts as failed only after the longest pause.
fn place(prefix: &str) -> Place {
    Place { prefix: prefix.to_owned(), period: WRITE_EVERY, patience: PAUSE_MAX, ..Place::default() }
}

fn assert_nothing_is_lost(cluster: &Cluster, api_writes: &History, steps: &[Step]) {
    let keys = cluster.etcdctl(&["get", "--prefix", "/chaos/", "--keys-only", "--command-timeout=60s"]);
    let config_maps = cluster.kubectl("kubectl").ok("get configmaps -o name");
    let present = BTreeSet::from_iter(keys.lines().chain(config_maps.lines()));

    let store_writes = steps.iter().flat_map(|step| &step.store_writes);
    let store_writes = store_writes.map(|(prefix, writes)| (prefix.as_str(), writes));
    let mut acknowledged = Vec::new();
    for (prefix, writes) in store_writes.chain([("configmap/", api_writes)]) {
        acknowledged.extend(writes.acknowledged.iter().map(|write| format!("{prefix}{}", write.name)));
    }

    let lost = Vec::from_iter(acknowledged.iter().filter(|name| !present.contains(name.as_str())));
    eprintln!("{} of {} acknowledged writes are lost", lost.len(), acknowledged.len());
    assert!(lost.is_empty(), "{lost:?}");
}

//! Injects a scenario's steps in rounds of those that overlap. Each round is healed before the next.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    process::Child,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use futures_util::future::{OptionFuture, join_all};
use kontiki_access::{cluster::Cluster, output::Output};
use kontiki_host::shutdown;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::plan::Plan;
use crate::{
    api::is_ready,
    clients::{
        applications::{Applications, Canaries, Machines},
        session::Session,
        traffic::Traffic,
        user::User,
    },
    faults::abridged,
    faults::{
        Action, Fault, Target,
        injection::Injection,
        power, record,
        schedule::Planned,
        step::Step,
        upgrade::{self, Upgrade},
        victims::victims,
    },
    observer::Observer,
    oracles::evidence::Injected,
};

mod disasters;
mod hosts;
mod no_quorum;
mod overload;
mod pods;
mod statuses;

/// How long another master may take to lead, beyond the time that the fault is left to work.
const UNSEAT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a fault may wait for somebody whom it can hit: beside another fault, for the next leader.
const VICTIM_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the cluster may take to be whole again after a fault is healed.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
const READY_PAUSE: Duration = Duration::from_millis(50);
const PAUSE: Duration = Duration::from_millis(10);

/// The injection of a schedule into a cluster.
pub(crate) struct Driver<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) session: &'a Session,
    pub(crate) observer: &'a Observer,
    /// When the run began.
    pub(crate) epoch: Instant,
    /// Cancelled by Ctrl-C and SIGTERM.
    pub(crate) stop: CancellationToken,
    /// What a rolling upgrade starts.
    pub(crate) program: PathBuf,
    pub(crate) plan: &'a Plan,
    /// How the beginning of a fault is told.
    pub(crate) output: Output,
    /// The load from outside, if a fault needs it.
    pub(crate) traffic: Option<Traffic>,
    /// The applications, if a fault needs them.
    pub(crate) applications: Option<Applications>,
    /// The clients at each machine, if the faults are those of machines.
    pub(crate) machines: Option<Machines>,
    /// The canaries, if the faults are the harmless ones.
    pub(crate) canaries: Option<Canaries>,

    pub(crate) done: Mutex<Done>,
    /// Prints a line of progress.
    printer: RefCell<&'a mut dyn FnMut(&str)>,
}

/// What came of it so far.
#[derive(Default)]
pub(crate) struct Done {
    pub(crate) injected: Vec<Injected>,
    /// Processes that were started again; they outlive the run.
    started: Vec<Child>,
    /// Hosts that are hit at this moment.
    taken: BTreeSet<String>,
    /// By fault, the masters that have had their turn.
    turns: BTreeMap<&'static str, BTreeSet<String>>,
    /// By selector and namespaces, how many pods ran when the run began.
    census: BTreeMap<(String, Vec<String>), usize>,
    /// What the faults of this round have ended.
    ended: statuses::Ended,
}

impl<'a> Driver<'a> {
    /// One without clients.
    pub(crate) async fn new(
        cluster: &'a Cluster,
        session: &'a Session,
        observer: &'a Observer,
        plan: &'a Plan,
        say: &'a mut dyn FnMut(&str),
    ) -> Result<Self> {
        Ok(Self {
            cluster,
            session,
            observer,
            epoch: Instant::now(),
            stop: shutdown::on_signal(),
            program: upgrade::program(plan.scenario.upgrade_to.as_deref()).await?,
            plan,
            output: Output::Table,
            traffic: None,
            applications: None,
            machines: None,
            canaries: None,
            done: Mutex::default(),
            printer: RefCell::new(say),
        })
    }

    /// Prints a line of progress.
    pub(crate) fn say(&self, line: &str) {
        self.printer.borrow_mut()(line);
    }

    /// Injects all of it. However it ends, everything is healed.
    pub(crate) async fn run(&self) -> Result<()> {
        let ended = self.inject_all().await;
        // Each fault was healed on its own; this is for one whose injection or healing failed.
        let healed = record::heal(self.cluster).map(|(_, started)| self.keep(started));
        ended.and(healed)
    }

    async fn inject_all(&self) -> Result<()> {
        self.take_census().await;
        let mut healed = self.epoch;
        for round in self.plan.scenario.steps.chunk_by(|_, next| next.beside) {
            // The time of the recovery counts towards the next pause.
            let spent = healed.elapsed().min(round[0].after);
            let pause = |index: usize| round[..=index].iter().map(|step| step.after).sum::<Duration>() - spent;
            let made = join_all(round.iter().enumerate().map(|(index, step)| self.inject(step, pause(index))));
            let made: Vec<Option<Injected>> = made.await.into_iter().collect::<Result<_>>()?;
            let mut made: Vec<Injected> = made.into_iter().flatten().collect();
            healed = Instant::now();
            let recovered = if self.serves_again(&made).await { self.recovered().await } else { None };
            let recovered = if recovered.is_some() && self.await_statuses().await { recovered } else { None };
            for one in &mut made {
                one.recovered = recovered;
                let told = outcome(&one.proof, recovered.map(|at| at.saturating_duration_since(one.healed)));
                let which = if round.len() > 1 { format!("{}: ", one.planned.fault.name) } else { String::new() };
                self.say(&format!("          {which}{told}"));
            }
            self.done.lock().injected.extend(made);
            if self.stop.is_cancelled() {
                bail!("it was interrupted");
            }
            if recovered.is_none() {
                // More faults would only hide what this one has broken.
                return Ok(());
            }
        }
        Ok(())
    }

    /// Injects one fault after a pause, and heals it; nothing, when the run is told to end before that.
    pub(super) async fn inject(&self, step: &Step, pause: Duration) -> Result<Option<Injected>> {
        let (planned, fault) = (step.planned(), step.fault);
        let failed = || format!("{} failed", fault.name);
        tokio::select! { () = sleep(pause) => {}, () = self.stop.cancelled() => return Ok(None) }
        self.await_census(step).await;
        if let Some(kind) = fault.of_pods() {
            return self.inject_into_pods(step, kind).await.map(Some).with_context(failed);
        }
        let named = OptionFuture::from(step.victim.as_ref().map(|victim| self.hosts(victim, planned.pick))).await;
        let named = named.transpose().with_context(failed)?.unwrap_or_default();
        let Some((hosts, leader, term)) = self.choose(fault, &named, planned.pick).await? else { return Ok(None) };
        let injected = match (fault.second(), fault.load()) {
            _ if fault.action == Action::Delay => self.delay(step, hosts, leader).await,
            _ if fault.action == Action::Drain => self.drain(step, hosts, leader).await,
            (Some(second), _) => self.inject_pair(planned, second, (hosts, leader)).await,
            (_, Some(load)) => self.inject_overload(planned, load, leader).await,
            _ => self.inject_into_hosts(planned, (hosts, leader, term)).await,
        };
        injected.map(Some).with_context(failed)
    }

    async fn inject_into_hosts(
        &self,
        planned: Planned,
        (hosts, leader, term): (Vec<String>, String, u64),
    ) -> Result<Injected> {
        let Planned { fault, lasts, pick, .. } = planned;
        let mut injection = Injection::prepare(self.cluster, fault, hosts.clone(), lasts, pick).await?;
        injection.run_dir = power::run_dir(self.plan.scenario.keep_run_dir || !fault.loses_run_dir());
        let role =
            if fault.target == Target::EachMaster && hosts.last() == Some(&leader) { ", the leader" } else { "" };
        if fault.action == Action::PowerOff {
            self.note_containers_on(&hosts).await;
        }
        let began = Instant::now();
        injection.inject(self.cluster, &self.session.access).await?;
        self.announce(fault, &hosts, began, role);
        let cut = fault.cut().filter(|_| self.plan.scenario.promises);
        let user = cut.map(|_| User::start(self.session, self.cluster, self.done.lock().injected.len()));
        let proof = self.observe(&mut injection, began, (&leader, term), lasts).await;
        let now_leads = self.observer.leader_name();
        self.keep(injection.heal(self.cluster)?);
        self.done.lock().taken.retain(|host| !hosts.contains(host));
        let (healed, leaders) = (Instant::now(), (leader, now_leads));
        let user = OptionFuture::from(user.map(User::finish)).await.transpose()?;
        let proof = match &user {
            Some(user) => proof.map(|proof| format!("{proof}; {}", user.summary())),
            None => proof,
        };
        Ok(Injected { healed, user, ..Injected::healed_now(planned, hosts, began, proof, leaders) })
    }

    /// Says that a fault is in place.
    fn announce(&self, fault: &Fault, victims: &[String], began: Instant, role: &str) {
        let at = (began - self.epoch).as_secs_f64();
        self.say(&match self.output {
            Output::Table => format!("{at:>6.1} s  {} of {}{role}", fault.name, abridged(victims)),
            Output::Json => begun(fault, victims),
        });
    }

    /// Whom it hits, who leads, and in which term; beside another fault, that may have to be waited for. Nothing, when the run is
    /// told to end.
    async fn choose(&self, fault: &Fault, named: &[String], pick: u64) -> Result<Option<(Vec<String>, String, u64)>> {
        let choice = async {
            loop {
                match self.take(fault, named, pick) {
                    Some(chosen) => return chosen,
                    None => sleep(PAUSE).await,
                }
            }
        };
        tokio::select! {
            chosen = timeout(VICTIM_TIMEOUT, choice) => {
                let none = || format!("there is no victim for {}: {}", fault.name, fault.about);
                chosen.map(Some).with_context(none)
            }
            () = self.stop.cancelled() => Ok(None),
        }
    }

    /// No host is hit by two faults, but by one that is on every host.
    fn take(&self, fault: &Fault, named: &[String], pick: u64) -> Option<(Vec<String>, String, u64)> {
        let (leader, term) = self.observer.leader().unzip();
        let mut done = self.done.lock();
        let of = |target, taken: &BTreeSet<String>| victims(self.cluster, target, leader.as_deref(), pick, taken);
        let mut hosts = match (fault.target, named.first().map(String::as_str)) {
            (_, Some("leader")) => of(Target::Leader, &done.taken)?,
            (_, Some("follower")) => of(Target::Follower, &done.taken)?,
            (_, Some(_)) => named.iter().all(|host| !done.taken.contains(host)).then(|| named.to_vec())?,
            (Target::EachMaster, None) => {
                let turns = done.turns.entry(fault.name).or_default();
                if turns.len() == self.cluster.masters().count() {
                    turns.clear();
                }
                let hosts = of(Target::EachMaster, turns)?;
                turns.extend(hosts.iter().cloned());
                hosts
            }
            (Target::Holder(entry), _) => vec![self.traffic.as_ref()?.holder(self.cluster, entry)?],
            (Target::Majority, _) if self.machines.is_some() => {
                self.machines.as_ref()?.sparing_clients(of(Target::Majority, &done.taken)?)
            }
            (target, _) => of(target, &done.taken)?,
        };
        if fault.is_of_path() {
            let other_end = if hosts.first() == leader.as_ref() { Target::Follower } else { Target::Leader };
            hosts.extend(of(other_end, &done.taken)?);
        }
        if fault.target != Target::Every {
            done.taken.extend(hosts.iter().cloned());
        }
        Some((hosts, leader.unwrap_or_else(|| "nobody".into()), term.unwrap_or_default()))
    }

    /// Lets the fault work, and gives what shows that it took effect.
    async fn observe(
        &self,
        injection: &mut Injection,
        began: Instant,
        (leader, term): (&str, u64),
        lasts: Duration,
    ) -> Result<String> {
        let until = tokio::time::Instant::from_std(began + lasts);
        let work = async {
            match (injection.fault.action, &self.traffic) {
                (Action::Upgrade, _) => self.upgrade(&injection.hosts).await.map(Some),
                (Action::Disaster(disaster), _) => self.strike(disaster, injection, lasts).await.map(Some),
                (Action::RollBackend, Some(traffic)) => traffic.roll(self.session).await.map(Some),
                (Action::ChangeRoutes, Some(traffic)) => traffic.change_routes(self.session).await.map(Some),
                _ => injection.work(self.cluster, &self.session.kube, until).await.map(|()| None),
            }
        };
        let told = tokio::select! { told = work => told?, () = self.stop.cancelled() => None };
        let unseated = self.unseated(injection, began, leader, term).await?;
        let mut proof = told.map_or_else(|| injection.proof(self.cluster), Ok)?;
        if let Some(machines) = &self.machines {
            let avoided =
                machines.outlast(injection.fault, &injection.hosts, began, self.plan.scenario.limits.application);
            if let Some(avoided) = self.stop.run_until_cancelled(avoided).await {
                proof = format!("{proof}; {}", avoided?);
            }
        }
        Ok(match unseated {
            Some((other, after)) => format!("{proof}; {other} leads after {:.2} s", after.as_secs_f64()),
            None => proof,
        })
    }

    async fn upgrade(&self, hosts: &[String]) -> Result<String> {
        let upgrade = Upgrade {
            cluster: self.cluster,
            observer: self.observer,
            kube: &self.session.kube,
            program: &self.program,
        };
        let mut started = Vec::new();
        let told = upgrade.run(hosts, &mut started).await;
        self.keep(started);
        told
    }

    /// Waits until another master leads, where the fault has to bring that about; says which, and how soon.
    async fn unseated(
        &self,
        injection: &Injection,
        began: Instant,
        leader: &str,
        term: u64,
    ) -> Result<Option<(String, Duration)>> {
        let may_take_quorum = injection.fault.target == Target::Zone && !self.cluster.may_lose_any_zone();
        if !injection.fault.unseats || may_take_quorum || injection.hosts.iter().all(|host| host != leader) {
            return Ok(None);
        }
        let another = async {
            loop {
                let (looks, _) = self.observer.story();
                let mut later = looks.into_iter().filter(|look| look.at >= began && look.term > term);
                if let Some((at, other)) =
                    later.find_map(|look| Some((look.at, look.leader.filter(|other| other != leader)?)))
                {
                    return (other, at.duration_since(began));
                }
                sleep(PAUSE).await;
            }
        };
        let found = timeout(UNSEAT_TIMEOUT, another).await;
        found.map(Some).map_err(|_| anyhow::anyhow!("{leader} is still the most recent leader"))
    }

    fn keep(&self, started: Vec<Child>) {
        let mut done = self.done.lock();
        done.started.extend(started);
        // Those that were killed again are not left as zombies.
        done.started.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
    }

    /// Waits for the pods that a fault has ended: the next fault would otherwise hit the only ones that serve.
    async fn serves_again(&self, made: &[Injected]) -> bool {
        let settle = async {
            let harmful = made.iter().find(|one| one.pair.is_some() || one.power_cut().is_some());
            if let Some((applications, one)) = self.applications.as_ref().zip(harmful) {
                applications.settle(self.session, one.healed).await?;
            }
            if let Some((traffic, cut)) = self.traffic.as_ref().zip(made.iter().find_map(Injected::power_cut)) {
                let at = jiff::Timestamp::now().checked_sub(cut.from.elapsed()).unwrap_or_default();
                traffic.settle(self.session, cut.hosts, at).await?;
            }
            if let Some((machines, one)) = self.machines.as_ref().zip(made.first()) {
                machines.settle(self.session, one.healed).await?;
            }
            if let Some((canaries, healed)) = self.canaries.as_ref().zip(made.iter().map(|one| one.healed).max()) {
                canaries.settle(self.session, self.cluster, healed).await?;
            }
            anyhow::Ok(())
        };
        let Some(Err(why)) = self.stop.run_until_cancelled(settle).await else { return true };
        self.say(&format!("          {why:#}"));
        false
    }

    /// When all masters follow one leader and are ready, and all processes run; none when that takes too long.
    async fn recovered(&self) -> Option<Instant> {
        let masters = self.cluster.master_names();

        let whole = async {
            while self.observer.problem(&masters).is_some() || !self.cluster.runs_fully() {
                sleep(PAUSE).await;
            }
            for master in self.cluster.masters() {
                while !is_ready(self.cluster, master).await {
                    sleep(READY_PAUSE).await;
                }
            }
        };
        timeout(RECOVERY_TIMEOUT, whole).await.ok().map(|()| Instant::now())
    }
}

/// The line of `-o json` for a fault that is in place.
pub(super) fn begun(fault: &Fault, victims: &[String]) -> String {
    serde_json::json!({"fault": fault, "victims": victims, "state": "begun"}).to_string()
}

fn outcome(proof: &Result<String, String>, recovery: Option<Duration>) -> String {
    let proof = match proof {
        Ok(proof) => proof.clone(),
        Err(why) => format!("IT HAD NO EFFECT: {why}"),
    };
    match recovery {
        Some(took) => format!("{proof}; recovered {:.2} s after healing", took.as_secs_f64()),
        None => format!("{proof}; NOT RECOVERED within {} s of healing", RECOVERY_TIMEOUT.as_secs()),
    }
}

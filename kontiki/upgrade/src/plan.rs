//! The plan of an upgrade, which is one row of the store, and the rules by which it changes. There is no I/O here.

use std::{fmt, time::Duration};

use anyhow::{Result, bail, ensure};
use jiff::{SignedDuration, Timestamp};
use kontiki_host::files::Format;
use serde::{
    Deserialize, Serialize,
    de::value::{Error, StrDeserializer},
};

use crate::protocol::{Order, Report, Request, Service, Settings, Task};

#[cfg(test)]
mod tests;

/// How long a rollback waits for nodes to report. One that is silent returns by itself when it is back.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// Every running service reports within this time.
const REPORT_DELAY: Duration = Duration::from_secs(7);
/// How many rolled back upgrades a plan remembers.
const ROLLED_BACK_MAX: usize = 16;
/// The least time that a download gets, however short the timeout of a restart is.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(600);
/// The timeout of a commit that follows an upgrade by hand.
const COMMIT_TIMEOUT_SECONDS: u32 = 30;

/// How far an upgrade has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// All services fetch the binary; then one after another restarts.
    Upgrading,
    /// All run the new binary, and can still return.
    Trial,
    /// The masters forget their former binaries, before the feature level rises.
    Committing,
    /// The upgrade is final.
    Committed,
    /// One service after another returns.
    RollingBack,
    /// The upgrade is undone.
    RolledBack,
}

impl Phase {
    /// Whether the upgrade is neither final nor undone.
    pub fn is_open(self) -> bool {
        !matches!(self, Self::Committed | Self::RolledBack)
    }
}

/// The latest upgrade.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    format: Format,
    /// The store's revision at its start.
    pub id: i64,
    /// The revision at the administrator's last command. Reports of earlier attempts decide nothing.
    pub attempt: i64,
    /// How far it has come.
    pub phase: Phase,
    /// The administrator's choices.
    pub settings: Settings,
    /// The one service that may restart.
    pub turn: Option<Service>,
    /// When the trial ends.
    pub commit_at: Option<Timestamp>,
    /// Why nothing happens until the administrator's next command.
    pub stopped: Option<String>,
    /// The IDs of earlier upgrades that were rolled back, the latest first.
    #[serde(default)]
    rolled_back: Vec<i64>,
}

/// The cluster, as a master sees it.
#[derive(Debug, Default)]
pub struct Facts<R = Report> {
    /// The masters with the leader last, then the nodes; each with its last report.
    pub services: Vec<(Service, Option<R>)>,
    /// The masters that the cluster cannot count on now, each with a sentence that says why.
    pub problems: Vec<(Service, String)>,
    /// How long the plan has made no progress.
    pub waited: Duration,
    /// The time of day.
    pub now: Timestamp,
}

/// What the leader does next.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing. The number is that of the services which it waits for; a change counts as progress.
    Wait(usize),
    /// Store this plan.
    Store(Plan),
    /// Raise the feature level, then store this plan.
    Commit(Plan),
}

/// The response to `GET` and `POST` of [`PATH`](crate::protocol::PATH).
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// `None` before the first upgrade.
    pub plan: Option<Plan>,
    /// The cluster's feature level.
    pub feature_level: u32,
    /// For each service that is not skipped: its name, its version, and its [`ServiceState`].
    pub services: Vec<[String; 3]>,
}

/// How far one service has come. Different releases exchange the names, so these cannot change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ServiceState {
    /// It is this service's turn.
    Restarting,
    /// The upgrade is final.
    Committed,
    /// It has not reported on this attempt.
    #[serde(rename = "no report")]
    Silent,
    /// It reports a failure.
    Failed,
    /// A rollback has nothing more to do for it.
    #[serde(rename = "on its former binary")]
    Returned,
    /// It runs the new binary.
    Upgraded,
    /// It takes no part in upgrades.
    #[serde(rename = "left out by its --disable-upgrade")]
    Refusing,
    /// It has the new binary, and waits for its turn.
    #[serde(rename = "has the binary")]
    Fetched,
    /// It lacks the new binary.
    Waiting,
}

impl ServiceState {
    /// `None` for a state of a later release.
    pub fn named(name: &str) -> Option<Self> {
        Self::deserialize(StrDeserializer::<Error>::new(name)).ok()
    }
}

impl fmt::Display for ServiceState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

/// The plan that follows from an administrator's request. `revision` is the store's.
pub fn decide(request: Request, current: Option<Plan>, facts: &Facts, revision: i64) -> Result<Plan> {
    let latest = current.iter().filter(|plan| plan.phase == Phase::RolledBack).map(|plan| plan.id);
    let earlier = current.iter().flat_map(|plan| plan.rolled_back.iter().copied());
    let rolled_back: Vec<i64> = latest.chain(earlier).take(ROLLED_BACK_MAX).collect();
    let enter = |phase, id, settings| {
        let (attempt, rolled_back) = (revision, rolled_back.clone());
        Plan { format: Format, id, attempt, phase, settings, turn: None, commit_at: None, stopped: None, rolled_back }
    };
    let ensure_healthy = || match facts.problems.first() {
        Some((_, problem)) => bail!("{problem}: repair or remove it first; `kontiki status` shows the masters"),
        None => Ok(()),
    };
    let was_committed = current.as_ref().is_some_and(|plan| plan.phase == Phase::Committed);
    match (request, current.filter(|plan| plan.phase.is_open())) {
        (Request::Check(settings) | Request::Start(settings), open) => {
            ensure!(!settings.binaries.is_empty() && settings.timeout_seconds > 0, "name a package and a timeout");
            let id = open.map(|plan| plan.resumed_by(&settings, facts)).transpose()?.flatten();
            ensure_healthy()?;
            Ok(enter(Phase::Upgrading, id.unwrap_or(revision), settings))
        }
        (Request::Commit, None) => {
            ensure_healthy()?;
            Ok(enter(
                Phase::Committing,
                revision,
                Settings { timeout_seconds: COMMIT_TIMEOUT_SECONDS, ..Settings::default() },
            ))
        }
        (Request::Commit, Some(plan)) => {
            ensure!(
                plan.phase == Phase::Committing || (plan.phase == Phase::Trial && plan.stopped.is_none()),
                "not every machine runs the new version: finish with `kontiki upgrade PACKAGE`, or go back with \
                 `kontiki upgrade --rollback`"
            );
            ensure_healthy()?;
            Ok(enter(Phase::Committing, plan.id, plan.settings))
        }
        (Request::Rollback, Some(plan)) if plan.phase != Phase::Committing => {
            // A node that was skipped only when the upgrade was resumed may have to return, too.
            let mut settings = plan.settings;
            let has_changed =
                |name: &String| facts.report(&Service::Node(name.clone())).is_some_and(|it| it.can_return);
            settings.skipped.retain(|name| !has_changed(name));
            Ok(enter(Phase::RollingBack, plan.id, settings))
        }
        (Request::Rollback, None) if !was_committed => bail!("there is no upgrade to roll back"),
        (Request::Rollback, _) => bail!(
            "the last upgrade is committed: run `kontiki upgrade` with the former package, which works unless the \
             feature level has risen, or restore the backup from before the upgrade"
        ),
    }
}

/// A service, and its report on the current attempt if it has sent one.
type Reported<'a> = (&'a Service, Option<&'a Report>);

/// The first master whose report fits.
fn master_with<'a>(services: &[Reported<'a>], fits: impl Fn(Option<&Report>) -> bool) -> Option<&'a Service> {
    let found = services.iter().find(|(service, report)| matches!(service, Service::Master(_)) && fits(*report));
    found.map(|(master, _)| *master)
}

impl<R> Facts<R> {
    pub(crate) fn report(&self, service: &Service) -> Option<&R> {
        self.services.iter().find(|(other, _)| other == service)?.1.as_ref()
    }
}

impl Plan {
    /// The ID that an upgrade with these settings keeps; `None` if it may begin afresh.
    fn resumed_by(&self, settings: &Settings, facts: &Facts) -> Result<Option<i64>> {
        ensure!(self.phase != Phase::Committing, "the last upgrade is being committed: run `kontiki upgrade --commit`");
        if self.settings.binaries.iter().all(|(name, digest)| settings.binaries.get(name) == Some(digest)) {
            return Ok(Some(self.id));
        }
        let has_changed = facts.services.iter().filter_map(|(_, report)| report.as_ref()).any(|it| it.can_return);
        ensure!(
            self.stopped.is_some() && self.turn.is_none() && !has_changed,
            "an upgrade to another package is open: end it with `kontiki upgrade --commit` or `kontiki upgrade --rollback`"
        );
        Ok(None)
    }

    /// Whether the leader has work to do, rather than the administrator or the clock.
    pub fn is_moving(&self) -> bool {
        self.phase.is_open() && self.phase != Phase::Trial && self.stopped.is_none()
    }

    fn skips(&self, service: &Service) -> bool {
        matches!(service, Service::Node(name) if self.settings.skipped.contains(name))
    }

    /// What a service is to do now.
    pub fn order(&self, service: &Service, feature_level: u32) -> Order {
        let has_turn = self.turn.as_ref() == Some(service);
        let task = match self.phase {
            Phase::Committing | Phase::Committed => Task::Finish,
            Phase::RolledBack => Task::Return,
            _ if self.stopped.is_some() || self.skips(service) => Task::Wait,
            Phase::Upgrading if has_turn => Task::Switch,
            Phase::Upgrading => Task::Fetch,
            Phase::RollingBack if has_turn => Task::Return,
            Phase::RollingBack | Phase::Trial => Task::Wait,
        };
        Order {
            upgrade: self.id,
            attempt: self.attempt,
            task,
            is_open: self.phase.is_open(),
            is_moving: self.is_moving(),
            binaries: self.settings.binaries.clone(),
            timeout_seconds: self.settings.timeout_seconds,
            feature_level,
            rolled_back: self.rolled_back.clone(),
        }
    }

    /// The services that take part, each with its report of this attempt.
    fn current<'a>(&self, facts: &'a Facts) -> Vec<Reported<'a>> {
        let included = facts.services.iter().filter(|(service, _)| !self.skips(service));
        included.map(|(service, report)| (service, report.as_ref().filter(|it| it.attempt == self.attempt))).collect()
    }

    /// The rows of [`Status::services`].
    pub fn describe(&self, facts: &Facts) -> Vec<[String; 3]> {
        let is_back = matches!(self.phase, Phase::RollingBack | Phase::RolledBack);
        let row = |(service, report): Reported<'_>| {
            let state = match report {
                _ if self.turn.as_ref() == Some(service) => ServiceState::Restarting,
                _ if self.phase == Phase::Committed => ServiceState::Committed,
                None => ServiceState::Silent,
                Some(Report { failure: Some(_), .. }) => ServiceState::Failed,
                Some(Report { can_return: false, .. }) if is_back => ServiceState::Returned,
                Some(Report { has_switched: true, .. }) => ServiceState::Upgraded,
                Some(Report { refuses: true, .. }) => ServiceState::Refusing,
                Some(Report { has_fetched: true, .. }) => ServiceState::Fetched,
                Some(_) => ServiceState::Waiting,
            };
            let version = report.map_or("-", |report| &report.version);
            [service.to_string(), version.to_owned(), state.to_string()]
        };
        self.current(facts).into_iter().map(row).collect()
    }

    /// What the leader does, given these facts.
    pub fn step(&self, facts: &Facts) -> Step {
        if self.stopped.is_some() || !self.phase.is_open() {
            return Step::Wait(0);
        }
        let services = self.current(facts);
        let failure = services.iter().find_map(|(service, report)| Some((*service, (*report)?.failure.as_ref()?)));
        if let Some((service, failure)) = failure {
            let turn = self.turn.clone().filter(|turn| turn != service);
            let stopped = || Self { turn, ..self.stop(format!("{service}: {failure}")) };
            return Step::Store(self.without(service).unwrap_or_else(stopped));
        }
        if let Some(turn) = &self.turn {
            let has_moved = |it: &Report| if self.phase == Phase::Upgrading { it.has_switched } else { !it.can_return };
            let is_back = |report: Option<&Report>| report.is_some_and(|it| it.is_ready && has_moved(it));
            return match services.iter().find(|(service, _)| *service == turn) {
                Some((_, report)) if !is_back(*report) => {
                    match self.wait(facts, 1, format!("{turn} has not come back")) {
                        Step::Store(stopped) => Step::Store(self.without(turn).unwrap_or(stopped)),
                        waiting => waiting,
                    }
                }
                _ => Step::Store(Self { turn: None, ..self.clone() }),
            };
        }
        match self.phase {
            Phase::Upgrading => self.upgrade(facts, services),
            Phase::RollingBack => self.roll_back(facts, &services),
            Phase::Committing => match master_with(&services, |report| report.is_none_or(|it| it.can_return)) {
                Some(master) => self.wait(facts, 1, format!("{master} does not confirm the commit")),
                None => Step::Commit(self.enter(Phase::Committed)),
            },
            _ => self.trial(facts, &services),
        }
    }

    /// The plan without a node that has failed, if it can go on: no node may hold up a rollback or a commit of the masters.
    fn without(&self, service: &Service) -> Option<Self> {
        let (Service::Node(name), Phase::RollingBack | Phase::Committing) = (service, self.phase) else { return None };
        let mut plan = self.clone();
        plan.settings.skipped.insert(name.clone());
        plan.turn.take_if(|turn| turn == service);
        Some(plan)
    }

    fn trial(&self, facts: &Facts, services: &[Reported<'_>]) -> Step {
        let has_left = |report: Option<&Report>| report.is_some_and(|it| !it.has_switched && !it.can_return);
        if let Some(master) = master_with(services, has_left) {
            return Step::Store(self.stop(format!("{master} does not run the new binary")));
        }
        // A wrong clock may have put `commit_at` too late.
        let has_lasted = self.settings.trial_seconds.is_some_and(|seconds| facts.waited.as_secs() >= seconds.into());
        // A new leader first waits for the reports that replace those from before it led.
        let is_over = self.commit_at.is_some_and(|at| at <= facts.now || has_lasted) && facts.waited >= REPORT_DELAY;
        if is_over && facts.problems.is_empty() { Step::Store(self.enter(Phase::Committing)) } else { Step::Wait(0) }
    }

    fn upgrade(&self, facts: &Facts, mut services: Vec<Reported<'_>>) -> Step {
        let refuses = |report: Option<&Report>| report.is_some_and(|it| it.refuses && !it.has_switched);
        if let Some(master) = master_with(&services, refuses) {
            let why =
                format!("{master} has --disable-upgrade: install the package there by hand, or remove the setting");
            return Step::Store(self.stop(why));
        }
        services.retain(|(_, report)| !refuses(*report));
        let lacks = |report: &Option<&Report>| report.is_none_or(|it| !it.has_fetched && !it.has_switched);
        let unprepared: Vec<_> = services.iter().filter(|(_, report)| lacks(report)).collect();
        if let Some((service, report)) = unprepared.first() {
            if report.is_some() && facts.waited < TRANSFER_TIMEOUT {
                return Step::Wait(unprepared.len());
            }
            let why = match (service, report) {
                (_, Some(_)) => format!("{service} has not received the binary; its log says why"),
                (Service::Node(name), None) => format!("{service} does not report; leave it out with --skip {name}"),
                (Service::Master(_), None) => {
                    format!("{service} does not report; if it is too old, upgrade it by hand")
                }
            };
            return self.wait(facts, unprepared.len(), why);
        }
        match services.iter().find(|(_, report)| report.is_some_and(|it| !it.has_switched)) {
            Some((service, _)) => self.give_turn(facts, service),
            None => {
                let trial = self.settings.trial_seconds.map(|seconds| SignedDuration::from_secs(seconds.into()));
                let commit_at = trial.and_then(|trial| facts.now.checked_add(trial).ok());
                Step::Store(Self { commit_at, ..self.enter(Phase::Trial) })
            }
        }
    }

    /// Nodes return before the masters, so that no agent is newer than a master.
    fn roll_back(&self, facts: &Facts, services: &[Reported<'_>]) -> Step {
        let is_master = |service: &Service| matches!(service, Service::Master(_));
        let returning = services.iter().filter(|(_, report)| report.is_some_and(|it| it.can_return));
        let (masters, nodes): (Vec<&Service>, Vec<_>) = returning.map(|(it, _)| *it).partition(|it| is_master(it));
        if let Some(node) = nodes.first() {
            return self.give_turn(facts, node);
        }
        // The first of a silent kind is a master, which may be in the middle of a restart.
        match services.iter().find(|(_, report)| report.is_none()) {
            Some((master, _)) if is_master(master) => return self.wait(facts, 1, format!("{master} does not report")),
            Some(_) if facts.waited < self.patience_with_silent_nodes(facts) => return Step::Wait(1),
            _ => {}
        }
        let unhealthy = masters.iter().find(|master| facts.problems.iter().any(|(other, _)| other == **master));
        match unhealthy.or(masters.first()) {
            Some(master) => self.give_turn(facts, master),
            None => Step::Store(self.enter(Phase::RolledBack)),
        }
    }

    /// Once a master has returned, only the nodes that are about to report are worth waiting for.
    fn patience_with_silent_nodes(&self, facts: &Facts) -> Duration {
        let returned = master_with(&self.current(facts), |report| report.is_some_and(|it| !it.can_return));
        if returned.is_some() { REPORT_DELAY } else { SILENCE_MAX }
    }

    /// No master restarts while another is unhealthy, unless it is unhealthy itself and is to return.
    fn give_turn(&self, facts: &Facts, service: &Service) -> Step {
        let is_unhealthy = facts.problems.iter().any(|(master, _)| master == service);
        let is_urgent = self.phase == Phase::RollingBack && (is_unhealthy || matches!(service, Service::Node(_)));
        match facts.problems.first() {
            Some((_, problem)) if !is_urgent => self.wait(facts, 1, problem.clone()),
            _ => Step::Store(Self { turn: Some(service.clone()), ..self.clone() }),
        }
    }

    /// A restart may take one timeout for the test run, and one for the start that follows it.
    fn wait(&self, facts: &Facts, services: usize, why: String) -> Step {
        let limit = Duration::from_secs(u64::from(self.settings.timeout_seconds) * 2) + SILENCE_MAX;
        if facts.waited < limit {
            return Step::Wait(services);
        }
        Step::Store(self.stop(format!("after {} s, {why}", facts.waited.as_secs())))
    }

    fn enter(&self, phase: Phase) -> Self {
        Self { phase, commit_at: None, ..self.clone() }
    }

    fn stop(&self, why: String) -> Self {
        Self { stopped: Some(why), commit_at: None, ..self.clone() }
    }
}

//! The rolling plan for new settings, restarts and reboots, and the rules by which it changes (docs/decisions/0181).
//!
//! It takes the services in the order of an upgrade, and judges them by the same [`Facts`]. There is no I/O here.

use std::{collections::BTreeSet, fmt, time::Duration};

use anyhow::{Result, bail, ensure};
use kontiki_host::files::Format;
use serde::{Deserialize, Serialize};

use crate::{plan, protocol::Service, settings::Wanted};

#[cfg(test)]
mod tests;

/// `GET` gives the [`Status`]; `POST` takes a [`Request`].
pub const PATH: &str = "/kontiki/v1/rollout";
/// A node posts its [`Report`] and gets its [`Order`]. One that posts `null` gets the nodes' settings.
pub const ORDER_PATH: &str = "/kontiki/v1/rollout/order";
/// How long a change of settings waits for a silent service, which then gets them when it returns.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// The pause after a reboot, in which the pods that waited for the machine are scheduled.
const PAUSE_AFTER_REBOOT_SECONDS: u32 = 10;

/// The cluster, with the last report of each service.
pub type Facts = plan::Facts<Report>;

/// What a service does in its turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    /// It applies the cluster's settings.
    Configure,
    /// It restarts its process. Pods keep running.
    Restart,
    /// It reboots its machine, which is drained first.
    Reboot,
}

impl fmt::Display for Action {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Configure => "change of settings",
            Self::Restart => "restart",
            Self::Reboot => "reboot",
        })
    }
}

/// The administrator's choices.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Options {
    /// The machines that take part; all if there are none.
    pub machines: BTreeSet<String>,
    /// The machines that are left out.
    pub skipped: BTreeSet<String>,
    /// How long a step may make no progress.
    pub timeout_seconds: u32,
    /// Whether pods without a controller are evicted.
    pub force: bool,
    /// Whether a master reboots although the others have no quorum without it.
    pub allows_downtime: bool,
}

/// What an administrator asks for.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Request {
    /// Begin a restart or a reboot, or resume it.
    Start(Action, Options),
    /// End it early.
    Cancel(Action),
}

/// What a service says about itself. The store has the last one of each.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Report {
    /// It does its work.
    pub is_ready: bool,
    /// The kernel's boot ID.
    pub boot: String,
    /// It has a way to reboot its machine.
    pub can_reboot: bool,
    /// The revision of the last settings that it has received.
    pub revision: i64,
    /// It needs a turn to apply them.
    pub is_outdated: bool,
    /// The keys for which its own flags are in force instead.
    pub edited: Vec<String>,
    /// The keys of its own flags that have no effect.
    pub overridden: Vec<String>,
    /// The ID of the last turn that it has taken.
    pub turn: i64,
    /// Why that has failed.
    pub failure: Option<String>,
}

/// The response to a report.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Order {
    /// Further orders may follow soon.
    pub is_moving: bool,
    /// The settings, if the service lacks their revision.
    pub settings: Option<Wanted>,
    /// What to do now.
    pub task: Option<Task>,
}

/// What a service is to do, once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Task {
    /// The ID of the turn.
    pub turn: i64,
    /// What to do.
    pub action: Action,
    /// The boot that a reboot is to end. It applies to no later one.
    pub boot: String,
    /// How long it may take to become ready with new settings.
    pub timeout_seconds: u32,
}

/// How far a rollout has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Phase {
    /// One service after another takes its turn.
    Rolling,
    /// Nothing happens until the administrator's next command.
    Stopped,
    /// The leader has yet to uncordon a node.
    Cancelling,
    /// The administrator has ended it early.
    Cancelled,
    /// Every service has had its turn.
    Finished,
}

/// The one service that may be out of order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Turn {
    id: i64,
    /// Whose turn it is.
    pub service: Service,
    /// Its boot ID at the beginning.
    boot: String,
    /// Whether the plan cordons the node, and so uncordons it. It is recorded before the node is changed.
    pub cordons: bool,
    /// The service may act now.
    is_ordered: bool,
}

/// The latest rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rollout {
    format: Format,
    /// The ID of its cluster. A restored cluster has another, and cancels the rollout.
    pub cluster: u64,
    /// The store's revision at its start.
    pub id: i64,
    /// What each service does.
    pub action: Action,
    /// The administrator's choices.
    pub options: Options,
    /// How far it has come.
    pub phase: Phase,
    /// The services that have yet to restart or reboot. For settings, the reports say who needs a turn.
    pending: BTreeSet<Service>,
    /// The services that have had their turn, in order.
    pub done: Vec<Service>,
    /// Whose turn it is.
    pub turn: Option<Turn>,
    /// The pause before the next turn.
    pub pause_seconds: u32,
    /// Whether a failure returns the cluster to its previous settings.
    pub can_take_back: bool,
    /// Why it has stopped, or why the settings were taken back.
    pub failure: Option<String>,
}

/// The response to `GET` of [`PATH`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// `None` before the first.
    pub rollout: Option<Rollout>,
    /// What the leader waits for.
    pub waiting: String,
    /// The masters have different settings, so the cluster has adopted none.
    pub has_drifted: bool,
}

/// What the leader does next.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing, for this reason. A change of the number counts as progress.
    Wait(usize, String),
    /// Store this plan.
    Store(Rollout),
    /// Drain the node whose turn it is, and store this plan once it is empty.
    Drain(Rollout),
    /// Uncordon the node whose turn it was, if the plan has cordoned it. Then store this plan.
    Release(Rollout),
    /// Store this plan together with the previous settings.
    TakeBack(Rollout),
}

/// The plan that follows from an administrator's request. `fresh` is a new plan for the request's action, and `vital` names the
/// masters without which the others have no quorum.
pub fn decide(
    request: Request,
    current: Option<Rollout>,
    fresh: Rollout,
    facts: &Facts,
    vital: &[String],
) -> Result<Rollout> {
    let open = current.filter(Rollout::is_open);
    let (action, options) = match (request, &open) {
        (Request::Start(action, options), _) => (action, options),
        (Request::Cancel(action), Some(open)) if open.action == action => {
            return Ok(Rollout { phase: Phase::Cancelling, ..open.clone() });
        }
        (Request::Cancel(action), _) => bail!("there is no {action} to cancel"),
    };
    ensure!(action != Action::Configure && options.timeout_seconds > 0, "name a reboot or a restart, and a timeout");
    let is_known = |name: &&String| facts.services.iter().any(|(service, _)| service.name() == *name);
    if let Some(unknown) = options.machines.iter().chain(&options.skipped).find(|name| !is_known(name)) {
        bail!("there is no machine {unknown:?}; `kontiki status` lists them");
    }

    let is_resumed = open.is_some();
    let mut plan = match open {
        None => Rollout { pending: participants(action, &options, facts), ..fresh },
        Some(open) => open.resumed(action, &options, fresh.id)?,
    };
    plan.pending.retain(|service| !options.skipped.contains(service.name()));
    ensure!(is_resumed || !plan.pending.is_empty(), "--skip leaves no machine for the {action}");
    for service in &plan.pending {
        let name = service.name();
        let problem = match facts.report(service) {
            None => "has not reported; it may run an older version",
            Some(report) if action == Action::Reboot && !report.can_reboot => {
                "is no service of systemd, so it cannot reboot its machine: give it a --reboot-command"
            }
            Some(_) if action == Action::Reboot && !options.allows_downtime && vital.iter().any(|it| it == name) => {
                "is on a machine that the quorum needs, so the API would be down during its reboot: add --allow-downtime"
            }
            Some(_) => continue,
        };
        bail!("{service} {problem}, or leave it out with --skip {name}; nothing was changed");
    }
    Ok(Rollout { options, ..plan })
}

/// A machine with a master and an agent reboots once, through its agent.
fn participants(action: Action, options: &Options, facts: &Facts) -> BTreeSet<Service> {
    let all = BTreeSet::from_iter(facts.services.iter().map(|(service, _)| service.clone()));
    let takes_part = |service: &&Service| {
        let has_agent = matches!(service, Service::Master(name) if all.contains(&Service::Node(name.clone())));
        let is_named = options.machines.is_empty() || options.machines.contains(service.name());
        is_named && !(action == Action::Reboot && has_agent)
    };
    all.iter().filter(takes_part).cloned().collect()
}

impl Rollout {
    /// A plan in which nobody has had a turn.
    pub fn new(action: Action, cluster: u64, id: i64, timeout_seconds: u32) -> Self {
        Self {
            format: Format,
            cluster,
            id,
            action,
            options: Options { timeout_seconds, ..Options::default() },
            phase: Phase::Rolling,
            pending: BTreeSet::new(),
            done: Vec::new(),
            turn: None,
            pause_seconds: 0,
            can_take_back: false,
            failure: None,
        }
    }

    /// Whether the leader has work to do.
    pub fn is_moving(&self) -> bool {
        matches!(self.phase, Phase::Rolling | Phase::Cancelling)
    }

    /// Whether it keeps another rollout from starting. A change of settings that has stopped leaves nothing to clean up.
    pub fn is_open(&self) -> bool {
        self.is_moving() || (self.phase == Phase::Stopped && self.action != Action::Configure)
    }

    /// The same plan after the command was repeated. A turn that has stopped is ordered again, under the ID `revision`.
    fn resumed(mut self, action: Action, options: &Options, revision: i64) -> Result<Self> {
        ensure!(self.action == action && self.phase != Phase::Cancelling, "{}", self.summary());
        ensure!(
            self.options.machines == options.machines,
            "a {action} of other machines is open: repeat `{}`, or end it with `kontiki {action} --cancel`",
            self.command()
        );
        if self.phase == Phase::Stopped {
            self.turn = self.turn.map(|turn| Turn { id: revision, is_ordered: false, ..turn });
        }
        Ok(Self { phase: Phase::Rolling, failure: None, ..self })
    }

    /// What this service is to do now.
    pub fn task(&self, service: &Service) -> Option<Task> {
        let turn = self.turn.as_ref().filter(|turn| turn.service == *service && turn.is_ordered)?;
        let timeout_seconds = self.options.timeout_seconds;
        let task = Task { turn: turn.id, action: self.action, boot: turn.boot.clone(), timeout_seconds };
        (self.phase == Phase::Rolling && !self.options.skipped.contains(service.name())).then_some(task)
    }

    /// What the leader does. `settings` is the revision of the cluster's settings, and `revision` that of the store.
    pub fn step(&self, facts: &Facts, settings: i64, revision: i64) -> Step {
        match (self.phase, &self.turn) {
            (Phase::Cancelling, _) => Step::Release(Self { phase: Phase::Cancelled, turn: None, ..self.clone() }),
            (Phase::Rolling, Some(turn)) => self.follow_turn(turn, facts),
            (Phase::Rolling, None) => self.give_turn(facts, settings, revision),
            _ => Step::Wait(0, String::new()),
        }
    }

    /// The services that are still to have a turn, in order. Settings skip those that are not ready, and could not prove them.
    fn waiting<'a>(&'a self, facts: &'a Facts, settings: i64) -> Vec<&'a Service> {
        let due = |(service, report): &'a (Service, Option<Report>)| match self.action {
            Action::Configure => {
                report.as_ref().filter(|it| it.revision == settings && it.is_outdated && it.is_ready).map(|_| service)
            }
            Action::Restart => self.pending.get(service),
            Action::Reboot => self.pending.get(service).or(self.pending.get(&Service::Node(service.name().to_owned()))),
        };
        facts.services.iter().filter_map(due).collect()
    }

    fn give_turn(&self, facts: &Facts, settings: i64, revision: i64) -> Step {
        let waiting = self.waiting(facts, settings);
        if self.action == Action::Configure && facts.waited < SILENCE_MAX {
            // Nodes come after the masters, so a silent master holds up everybody, and a silent node only the end.
            let is_awaited = |service: &Service| waiting.is_empty() || matches!(service, Service::Master(_));
            let is_silent = |report: &Option<Report>| report.as_ref().is_some_and(|it| it.revision != settings);
            if let Some((service, _)) = facts.services.iter().find(|(it, report)| is_awaited(it) && is_silent(report)) {
                return Step::Wait(waiting.len(), format!("{service} has not received the settings"));
            }
        }
        let Some(service) = waiting.first().copied() else {
            return Step::Store(Self { phase: Phase::Finished, ..self.clone() });
        };

        if facts.waited.as_secs() < self.pause_seconds.into() {
            return Step::Wait(waiting.len(), format!("{service} is next"));
        }
        if let Some((_, problem)) = facts.problems.first() {
            return self.wait(facts, waiting.len(), problem.clone());
        }
        let Some(report) = facts.report(service).filter(|report| report.is_ready) else {
            return self.wait(facts, waiting.len(), format!("{service} is not ready"));
        };
        let turn = Turn {
            id: revision,
            service: service.clone(),
            boot: report.boot.clone(),
            cordons: false,
            is_ordered: false,
        };
        Step::Store(Self { turn: Some(turn), ..self.clone() })
    }

    fn follow_turn(&self, turn: &Turn, facts: &Facts) -> Step {
        let service = &turn.service;
        let is_gone = facts.services.iter().all(|(other, _)| other != service);
        if is_gone || self.options.skipped.contains(service.name()) {
            return Step::Release(Self { turn: None, ..self.clone() });
        }

        let report = facts.report(service).cloned().unwrap_or_default();
        if let Some(failure) = report.failure.filter(|_| report.turn == turn.id) {
            return self.fail(format!("{service}: {failure}"));
        }
        let is_own = |(master, _): &(Service, String)| master.name() == service.name();
        let has_acted = if self.action == Action::Reboot { report.boot != turn.boot } else { report.turn == turn.id };
        if has_acted && report.is_ready && !facts.problems.iter().any(is_own) {
            return Step::Release(self.after(service));
        }

        // An order stands only while the other masters are healthy, so a service that hears of it late cannot break the quorum.
        let with_order = |is_ordered| Self { turn: Some(Turn { is_ordered, ..turn.clone() }), ..self.clone() };
        match (turn.is_ordered, facts.problems.iter().find(|problem| !is_own(problem))) {
            (true, Some(_)) if !has_acted => Step::Store(with_order(false)),
            (true, _) if facts.waited < self.patience() => Step::Wait(0, format!("{service} is not back yet")),
            (true, _) => self.fail(format!("after {} s, {service} has not come back", facts.waited.as_secs())),
            (false, Some((_, problem))) => self.wait(facts, 0, problem.clone()),
            (false, None) if self.action == Action::Reboot && !has_acted && matches!(service, Service::Node(_)) => {
                Step::Drain(with_order(true))
            }
            (false, None) => Step::Store(with_order(true)),
        }
    }

    /// The same plan, which now cordons the node whose turn it is.
    pub fn cordoning(&self) -> Self {
        Self { turn: self.turn.clone().map(|turn| Turn { cordons: true, ..turn }), ..self.clone() }
    }

    fn after(&self, service: &Service) -> Self {
        let pause_seconds = if self.action == Action::Reboot { PAUSE_AFTER_REBOOT_SECONDS } else { 0 };
        let mut next = Self { turn: None, pause_seconds, ..self.clone() };
        next.pending.remove(service);
        next.done.push(service.clone());
        next
    }

    /// New settings may take one timeout to fail, and another for the return to the last ones.
    fn patience(&self) -> Duration {
        let timeouts = if self.action == Action::Configure { 2 } else { 1 };
        Duration::from_secs(self.options.timeout_seconds.into()) * timeouts
    }

    /// Waits for something that has to happen before a service may act. Settings wait for as long as it takes.
    pub fn wait(&self, facts: &Facts, remaining: usize, why: String) -> Step {
        if self.action == Action::Configure || facts.waited < self.patience() {
            return Step::Wait(remaining, why);
        }
        self.fail(format!("after {} s, {why}", facts.waited.as_secs()))
    }

    /// Takes new settings back if it can, and stops otherwise.
    pub fn fail(&self, why: String) -> Step {
        let failed = Self { failure: Some(why), can_take_back: false, ..self.clone() };
        match self.can_take_back {
            true => Step::TakeBack(Self { turn: None, pause_seconds: 0, ..failed }),
            false => Step::Store(Self { phase: Phase::Stopped, ..failed }),
        }
    }

    /// The command that resumes a restart or a reboot.
    fn command(&self) -> String {
        let machines = String::from_iter(self.options.machines.iter().map(|name| format!(" {name}")));
        format!("kontiki {}{machines}", self.action)
    }

    /// The state for people, with what the administrator can do.
    pub fn summary(&self) -> String {
        let action = self.action;
        let cordoned = self.turn.as_ref().filter(|turn| turn.cordons);
        let cordoned = cordoned.map_or_default(|turn| format!(" Until then, {} stays cordoned.", turn.service));
        match (self.phase, &self.failure) {
            (Phase::Stopped, Some(why)) if action == Action::Configure => {
                format!("the {action} has stopped: {why}. Fix that, and repeat `kontiki config set` with any setting.")
            }
            (Phase::Stopped, Some(why)) => format!(
                "the {action} has stopped: {why}. Repeat `{}` to resume it, or run `kontiki {action} --cancel`.{cordoned}",
                self.command()
            ),
            (Phase::Finished, Some(why)) => format!("the {action} was taken back: {why}"),
            (Phase::Finished, None) => format!("The {action} is complete."),
            (Phase::Cancelled, _) => format!("The {action} is cancelled."),
            _ => format!("A {action} is in progress."),
        }
    }
}

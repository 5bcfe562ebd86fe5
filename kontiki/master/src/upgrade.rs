//! A master's part in `kontiki upgrade`: it keeps the plan and the reports in the store, and advances the plan while it leads.
//!
//! The plan is a row and no API object, because masters of earlier releases read it and because it must work without the API. Every
//! change of it is a compare-and-swap, so a deposed leader that is still running cannot undo a step of its successor.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use apiserver::{Fence, MASTERS, UserInfo};
use kontiki_access::{
    api_access::ApiAccess, culprits::GroupReport, peers::Peers, store_report::MemberReport, target::Target,
};
use kontiki_pki::{Pair, identity::Master, keys::Keys, records};
use kontiki_upgrade::{
    follower::{self, FollowerArgs, Link},
    launcher::Restart,
    plan::{self, Facts, Phase, Plan, Status, Step},
    programs::Programs,
    protocol::{Order, Report, Request, Service},
};
use serde::de::DeserializeOwned;
use store::{Proposal, Store, etcdserverpb::RequestOp, mvccpb::KeyValue};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::{components, join::JoinService, last_error::LastError};

mod configure;
mod drain;
pub(crate) mod old_peers;
pub(crate) mod rollout;
pub(crate) mod routes;
mod stored_objects;

pub(crate) const PLAN: &str = "/kontiki/upgrade/plan";
/// The last report of each service in the latest upgrade.
const REPORTS: &str = "/kontiki/upgrade/reports/";
/// How often the leader looks at the plan while it moves, and otherwise.
const MOVING_PAUSE: Duration = Duration::from_millis(250);
pub(crate) const IDLE_PAUSE: Duration = Duration::from_secs(1);
/// Who cordons nodes and evicts their pods.
const USER: &str = "system:kontiki:rollout";

pub(crate) struct Upgrades {
    pub(crate) dir: PathBuf,
    pub(crate) master: Master,
    pub(crate) service: Arc<JoinService>,
}

/// What the leader waits for, and since when.
struct Waiting {
    what: (i64, usize),
    since: Instant,
    /// The time of day at `since`.
    began: jiff::Timestamp,
}

impl Waiting {
    /// How long the plan in this row has made no progress.
    fn elapsed(waiting: Option<&Self>, row: &KeyValue) -> Duration {
        waiting.filter(|waiting| waiting.what.0 == row.mod_revision).map_or_default(|waiting| waiting.since.elapsed())
    }

    /// Starts the timer again if the plan or the number of things that it waits for has changed.
    fn note(waiting: &mut Option<Self>, row: &KeyValue, remaining: usize, now: jiff::Timestamp) {
        let what = (row.mod_revision, remaining);
        if waiting.as_ref().is_none_or(|waiting| waiting.what != what) {
            *waiting = Some(Self { what, since: Instant::now(), began: now });
        }
    }
}

fn report_row(reports: &str, service: &Service) -> String {
    match service {
        Service::Master(name) => format!("{reports}masters/{name}"),
        Service::Node(name) => format!("{reports}nodes/{name}"),
    }
}

fn decode(row: &KeyValue) -> Result<Plan> {
    serde_json::from_slice(&row.value).context("this master does not understand the plan of the upgrade")
}

fn stored_plan(store: &Store) -> Result<Option<Plan>> {
    store.view().get(PLAN.as_bytes()).as_ref().map(decode).transpose()
}

/// Records a service's report, and returns its order. Between upgrades, this needs no quorum.
pub(crate) async fn order_for(store: &Store, service: &Service, report: Option<&Report>) -> Result<Option<Order>> {
    if report.is_some() || stored_plan(store)?.is_some_and(|plan| plan.phase.is_open()) {
        store.read_index().await?;
    }
    let Some(plan) = stored_plan(store)? else { return Ok(None) };
    if let Some(report) = report.filter(|report| report.attempt == plan.attempt && plan.phase.is_open()) {
        let key = report_row(REPORTS, service);
        let value = serde_json::to_vec(report)?;
        if store.view().get(key.as_bytes()).is_none_or(|row| row.value != value) {
            records::write(store, vec![records::put(&key, value)]).await?;
        }
    }
    Ok(Some(plan.order(service, store.feature_level())))
}

/// The API of the other masters, as an administrator.
fn access_to_peers(dir: &Path, keys: &Keys) -> Result<ApiAccess> {
    Ok(ApiAccess {
        servers: Peers::load(dir).apis,
        authority: keys.cluster_bundle(),
        identity: Some(Pair::load(&dir.join("pki"), "admin")?),
        token: None,
        plugin: None,
    })
}

impl Upgrades {
    /// Follows this master's own orders, and leads the upgrade when this master leads the cluster.
    pub(crate) async fn run(
        self: Arc<Self>,
        restart: Restart,
        args: FollowerArgs,
        stop: CancellationToken,
    ) -> Result<()> {
        let lead = self.service.api.while_leading(&stop, |fence| self.lead(fence));
        stop.run_until_cancelled(async {
            tokio::join!(follower::follow(&*self, restart, args), lead, self.keep_sharing_edits())
        })
        .await;
        Ok(())
    }

    fn store(&self) -> &Store {
        &self.service.store
    }

    pub(crate) fn plan_row(&self) -> Option<KeyValue> {
        self.store().view().get(PLAN.as_bytes())
    }

    pub(crate) fn plan(&self) -> Result<Option<Plan>> {
        stored_plan(self.store())
    }

    /// Writes the plan, unless it has changed since `read`.
    async fn store_plan(&self, plan: &Plan, read: Option<&KeyValue>, mut changes: Vec<RequestOp>) -> Result<bool> {
        changes.push(records::put(PLAN, serde_json::to_vec(plan)?));
        let txn = records::txn(vec![records::unchanged(PLAN, read)], changes);
        let is_stored = self.store().txn(txn, Proposal::default()).await?.succeeded;
        if is_stored {
            let turn = plan.turn.as_ref().map(ToString::to_string);
            tracing::info!(phase = ?plan.phase, turn, stopped = plan.stopped, "the plan of the upgrade has changed");
        }
        Ok(is_stored)
    }

    /// The facts that the store has, about the upgrade with this ID.
    fn services(&self, id: i64) -> Result<Facts> {
        let mut facts: Facts = self.facts(REPORTS)?;
        for (_, report) in &mut facts.services {
            report.take_if(|report| report.attempt < id);
        }
        Ok(facts)
    }

    /// The services in the order of their turns, each with its row below `reports`.
    fn facts<R: DeserializeOwned + Default>(&self, reports: &str) -> Result<Facts<R>> {
        let (view, leader) = (self.store().view(), self.store().status().leader);
        let mut members = self.store().members();
        members.sort_by_key(|member| (Some(member.id) == leader, member.name.clone()));
        let nodes = records::rows(&view, records::NODE_OBJECTS)?;
        let nodes = nodes.iter().map(|row| Service::Node(records::name_of(row, records::NODE_OBJECTS)));
        let with_report = |service: Service| {
            let report = view
                .get(report_row(reports, &service).as_bytes())
                .and_then(|row| serde_json::from_slice(&row.value).ok());
            (service, report)
        };
        let services = members.into_iter().map(|member| Service::Master(member.name)).chain(nodes).map(with_report);
        Ok(Facts { services: services.collect(), now: apimachinery::clock::now(), ..Facts::default() })
    }

    /// Asks every master how it is.
    pub(crate) async fn store_report(&self) -> Result<GroupReport> {
        GroupReport::gather(&Target::of_master(&self.dir, &self.master)?).await
    }

    /// A rollback restarts the masters with a problem at once, and the quorum may need one that is only slow.
    async fn problems(&self, rolls_back: bool) -> Result<Vec<(Service, String)>> {
        let report = self.store_report().await?;
        let problem = |it: &MemberReport| if rolls_back { it.problem() } else { report.problem(it) };
        let members = report.store.members.iter();
        Ok(members.filter_map(|it| Some((Service::Master(it.name.clone()), problem(it)?))).collect())
    }

    async fn lead(&self, fence: Fence) {
        let kube = components::in_process_as(
            &self.service.api,
            UserInfo::new(USER, [MASTERS]),
            "kontiki-rollout",
            Some(fence),
        );
        let mut upgrade_waiting = None;
        let mut rollout_waiting = None;
        let mut last_error = LastError::default();
        loop {
            let rolled = self.lead_rollout(&kube, &mut rollout_waiting).await;
            let is_rolling = rolled.as_ref().is_ok_and(|is_rolling| *is_rolling);
            last_error.log(rolled.map(drop), "cannot store the shared settings now");

            let moves = match self.plan_row().filter(|_| !is_rolling) {
                Some(row) => self.advance(&row, &mut upgrade_waiting).await.unwrap_or_else(|error| {
                    tracing::warn!(error = format!("{error:#}"), "cannot advance the upgrade now");
                    false
                }),
                None => {
                    upgrade_waiting = None;
                    false
                }
            };
            sleep(if moves { MOVING_PAUSE } else { IDLE_PAUSE }).await;
        }
    }

    /// Takes one step of a rollout. True if an upgrade has to wait: it goes first, but only between two turns, so that
    /// only one service is ever out of order.
    async fn lead_rollout(&self, kube: &kube::Client, waiting: &mut Option<Waiting>) -> Result<bool> {
        let Some((row, plan)) = self.rollout()?.filter(|(_, plan)| plan.is_moving()) else {
            return self.service.shared.adopt().await.map(|()| false);
        };
        if plan.turn.is_none() && self.plan()?.is_some_and(|upgrade| upgrade.is_moving()) {
            *waiting = None;
            return Ok(false);
        }
        if let Err(error) = self.roll(&row, &plan, kube, waiting).await {
            tracing::warn!(error = format!("{error:#}"), "cannot advance the {} now", plan.action);
        }
        Ok(true)
    }

    /// Takes one step. True if another is likely soon.
    async fn advance(&self, row: &KeyValue, waiting: &mut Option<Waiting>) -> Result<bool> {
        let plan = decode(row)?;
        if !plan.phase.is_open() || plan.stopped.is_some() {
            return Ok(false);
        }
        let mut facts = self.services(plan.id)?;
        facts.waited = Waiting::elapsed(waiting.as_ref(), row);
        let same_plan = waiting.as_ref().filter(|waiting| waiting.what.0 == row.mod_revision);
        // A commit cannot be undone, so a clock that jumps ahead must not end the trial.
        if let Some(waiting) = same_plan.filter(|_| plan.phase == Phase::Trial) {
            facts.now = facts.now.min(waiting.began.checked_add(facts.waited)?);
        }
        let mut step = plan.step(&facts);
        // The masters' health can only hold a step back, so they are asked only before one.
        if !matches!(step, Step::Wait(_)) {
            facts.problems = self.problems(plan.phase == Phase::RollingBack).await?;
            step = plan.step(&facts);
        }
        let next = match step {
            Step::Wait(services) => {
                Waiting::note(waiting, row, services, facts.now);
                return Ok(plan.is_moving());
            }
            Step::Store(next) => next,
            Step::Commit(next) => {
                let level = self.store().commit_feature_level().await?;
                tracing::info!(level, "the feature level is committed");
                next
            }
        };
        self.store_plan(&next, Some(row), Vec::new()).await
    }

    async fn status(&self) -> Result<Status> {
        self.store().read_index().await?;
        let plan = self.plan()?;
        let services = plan.as_ref().map(|plan| self.services(plan.id).map(|facts| plan.describe(&facts)));
        let services = services.transpose()?.unwrap_or_default();
        Ok(Status { plan, feature_level: self.store().feature_level(), services })
    }

    /// Carries out an administrator's request. The inner error is a refusal, which another master would give too.
    async fn decide(&self, request: &Request) -> Result<Result<()>> {
        if let Request::Start(settings) = request {
            let has_all = settings.binaries.values().all(|digest| Programs::of(&self.dir).path(digest).exists());
            ensure!(has_all, "this master has not received the binaries: repeat the command");
        }
        loop {
            self.store().read_index().await?;
            let row = self.plan_row();
            let current = row.as_ref().map(decode).transpose()?;
            let mut facts = self.services(current.as_ref().map_or(0, |plan| plan.id))?;
            facts.problems = self.problems(false).await?;
            let plan = match plan::decide(request.clone(), current, &facts, self.store().view().revision()) {
                Ok(plan) if !matches!(request, Request::Check(_)) => plan,
                checked => return Ok(checked.map(drop)),
            };
            let is_new = plan.id == plan.attempt;
            let changes = is_new.then(|| records::delete(records::all(REPORTS))).into_iter().collect();
            if self.store_plan(&plan, row.as_ref(), changes).await? {
                return Ok(Ok(()));
            }
        }
    }
}

impl Link for Upgrades {
    const IDLE_PAUSE: Duration = IDLE_PAUSE;
    const SERVES_BINARIES: bool = true;

    async fn exchange(&self, report: Option<&Report>) -> Result<Option<Order>> {
        order_for(self.store(), &Service::Master(self.master.name.clone()), report).await
    }

    async fn check_in(&self, report: &kontiki_upgrade::rollout::Report) -> Result<kontiki_upgrade::rollout::Order> {
        self.order_with_settings(&Service::Master(self.master.name.clone()), Some(report)).await
    }

    fn access(&self) -> Result<ApiAccess> {
        access_to_peers(&self.dir, &self.service.keys())
    }

    fn is_ready(&self) -> bool {
        self.service.api.is_ready()
    }

    fn check_stored_data(&self) -> Result<()> {
        let view = self.store().view();
        old_peers::check_nodes(&view)?;
        self.check_drift()?;
        stored_objects::check(&view)
    }
}

//! A master's part in the rollouts of settings, restarts and reboots: it keeps the plan and the reports in the store, and carries
//! out the plan's steps while it leads.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Result, ensure};
use apimachinery::{
    codec::json,
    stored,
    view::{View as _, core::v1::Node},
};
use kontiki_access::objects;
use kontiki_pki::records;
use kontiki_upgrade::{
    protocol::Service,
    rollout::{self, Action, Facts, Order, Phase, Report, Request, Rollout, Status, Step, Turn},
    settings::{Scope, Wanted},
};
use store::{Proposal, Store, etcdserverpb::TxnRequest, mvccpb::KeyValue};

use super::{
    Upgrades, Waiting,
    drain::{self, Progress},
    report_row,
};
use crate::settings::FEATURE_LEVEL;

pub(crate) const PLAN: &str = "/kontiki/rollout/plan";
/// What the leader waits for. It is not in the plan, whose every change wakes all nodes.
const WAITING: &str = "/kontiki/rollout/waiting";
const REPORTS: &str = "/kontiki/rollout/reports/";
/// How long a service may take to become ready with new settings.
const SETTINGS_TIMEOUT_SECONDS: u32 = 120;
/// The pause before a rollout that no command has started. Somebody may be restarting the masters by hand.
pub(super) const UNASKED_PAUSE_SECONDS: u32 = 30;
/// How long a drain waits for an application's other replicas, at most.
const REPLICA_PATIENCE: Duration = Duration::from_secs(120);

/// The latest rollout. One that came with a backup is cancelled.
fn stored_rollout(store: &Store, cluster: u64) -> Result<Option<(KeyValue, Rollout)>> {
    let Some(row) = store.view().get(PLAN.as_bytes()) else { return Ok(None) };
    let mut plan: Rollout = serde_json::from_slice(&row.value)?;
    if plan.cluster != cluster && (plan.is_moving() || plan.phase == Phase::Stopped) {
        plan.phase = Phase::Cancelling;
    }
    Ok(Some((row, plan)))
}

/// Records a service's report, and returns its order, which a quorum has confirmed. While nothing changes, this needs no quorum.
pub(crate) async fn order_for(store: &Store, cluster: u64, service: &Service, report: &Report) -> Result<Order> {
    let key = report_row(REPORTS, service);
    let value = serde_json::to_vec(report)?;
    if store.view().get(key.as_bytes()).is_none_or(|row| row.value != value) {
        store.read_index().await?;
        records::write(store, vec![records::put(&key, value)]).await?;
    }

    if !stored_rollout(store, cluster)?.is_some_and(|(_, plan)| plan.is_moving()) {
        return Ok(Order::default());
    }
    store.read_index().await?;
    let task = stored_rollout(store, cluster)?.and_then(|(_, plan)| plan.task(service));
    Ok(Order { is_moving: true, settings: None, task })
}

impl Upgrades {
    pub(super) fn rollout(&self) -> Result<Option<(KeyValue, Rollout)>> {
        stored_rollout(self.store(), self.master.settings.cluster_id)
    }

    pub(super) fn new_rollout(&self, action: Action) -> Rollout {
        let id = self.store().view().revision() + 1;
        Rollout::new(action, self.master.settings.cluster_id, id, SETTINGS_TIMEOUT_SECONDS)
    }

    /// Writes the plan together with `txn`, unless it has changed since `read`.
    pub(super) async fn store_rollout(
        &self,
        plan: &Rollout,
        read: Option<&KeyValue>,
        mut txn: TxnRequest,
    ) -> Result<bool> {
        txn.compare.push(records::unchanged(PLAN, read));
        txn.success.extend([records::put(PLAN, serde_json::to_vec(plan)?), records::delete(records::one(WAITING))]);
        let is_stored = self.store().txn(txn, Proposal::default()).await?.succeeded;
        if is_stored {
            let turn = plan.turn.as_ref().map(|turn| turn.service.to_string());
            tracing::info!(phase = ?plan.phase, turn, failure = plan.failure, "the plan of the {} has changed", plan.action);
        }
        Ok(is_stored)
    }

    /// The response to a service's report. Without one, it gets the settings.
    pub(super) async fn order_with_settings(&self, service: &Service, report: Option<&Report>) -> Result<Order> {
        let mut wanted = self.service.shared.wanted()?;
        if report.is_none_or(|report| report.revision != wanted.revision) {
            self.store().read_index().await?;
            wanted = self.service.shared.wanted()?;
        }
        let Some(report) = report.filter(|report| report.revision == wanted.revision || wanted.revision == 0) else {
            let scope = if matches!(service, Service::Master(_)) { Scope::Masters } else { Scope::Nodes };
            let settings = Wanted { revision: wanted.revision, values: scope.select(wanted.values) };
            return Ok(Order { settings: Some(settings), ..Order::default() });
        };

        let order = order_for(self.store(), self.master.settings.cluster_id, service, report).await?;
        if report.is_outdated && report.is_ready && wanted.revision != 0 && !order.is_moving {
            self.let_catch_up().await?;
        }
        Ok(order)
    }

    /// Starts a rollout for a service that has missed a change of settings, unless the last one needs the administrator.
    async fn let_catch_up(&self) -> Result<()> {
        let (row, current) = self.rollout()?.unzip();
        if current.is_none_or(|plan| matches!(plan.phase, Phase::Finished | Phase::Cancelled)) {
            let mut plan = self.new_rollout(Action::Configure);
            plan.pause_seconds = UNASKED_PAUSE_SECONDS;
            self.store_rollout(&plan, row.as_ref(), TxnRequest::default()).await?;
        }
        Ok(())
    }

    /// The services, each with its last report. Tie-breakers have no settings.
    pub(super) fn reports(&self, action: Action) -> Result<Facts> {
        let mut facts: Facts = self.facts(REPORTS)?;
        if action == Action::Configure {
            let tie_breakers = self.store().members().into_iter().filter(|member| member.tie_breaker);
            let tie_breakers = Vec::from_iter(tie_breakers.map(|member| Service::Master(member.name)));
            facts.services.retain(|(service, _)| !tie_breakers.contains(service));
        }
        Ok(facts)
    }

    /// Whether the Node is Ready, and has said so during this boot.
    fn is_ready_node(&self, name: &str, boot: &str) -> bool {
        let row = self.store().view().get(format!("{}{name}", records::NODE_OBJECTS).as_bytes());
        let object = row.and_then(|row| json::to_value(&stored::text(&row.value).ok()?).ok());
        object.is_some_and(|it| objects::node(&it).ready && Node::of(&it).status().node_info().boot_id() == boot)
    }

    /// Takes one step of the rollout.
    pub(super) async fn roll(
        &self,
        row: &KeyValue,
        plan: &Rollout,
        kube: &kube::Client,
        waiting: &mut Option<Waiting>,
    ) -> Result<()> {
        let problems = self.problems(false).await?;
        let mut facts = Facts { problems, ..self.reports(plan.action)? };
        facts.waited = Waiting::elapsed(waiting.as_ref(), row);
        let has_turn = |service: &Service| plan.turn.as_ref().is_some_and(|turn| turn.service == *service);
        if let Some((Service::Node(name), Some(report))) = facts.services.iter_mut().find(|(it, _)| has_turn(it)) {
            report.is_ready &= self.is_ready_node(name, &report.boot);
        }

        let shared = &self.service.shared;
        let mut step = plan.step(&facts, shared.wanted()?.revision, self.store().view().revision() + 1);
        if let (Step::Drain(next), Some(turn)) = (&step, &plan.turn) {
            step = drain_step(plan, turn, next, &facts, kube).await?;
        }

        let mut txn = TxnRequest::default();
        let next = match step {
            Step::Wait(remaining, why) => {
                Waiting::note(waiting, row, remaining, facts.now);
                if self.store().view().get(WAITING.as_bytes()).is_none_or(|row| row.value != why) {
                    records::write(self.store(), vec![records::put(WAITING, why)]).await?;
                }
                return Ok(());
            }
            Step::Store(next) | Step::Drain(next) => next,
            Step::Release(next) => {
                if let Some(turn) = plan.turn.as_ref().filter(|turn| turn.cordons) {
                    drain::set_cordoned(kube, turn.service.name(), false).await?;
                }
                next
            }
            Step::TakeBack(next) => {
                if let Some((read, stored)) = shared.stored()? {
                    txn = shared.replace(Some(&read), stored.previous, [].into())?;
                }
                next
            }
        };
        self.store_rollout(&next, Some(row), txn).await.map(drop)
    }

    pub(super) async fn rollout_status(&self) -> Result<Status> {
        self.store().read_index().await?;
        let waiting = self.store().view().get(WAITING.as_bytes());
        Ok(Status {
            rollout: self.rollout()?.map(|(_, plan)| plan),
            waiting: waiting.map_or_default(|row| String::from_utf8_lossy(&row.value).into_owned()),
            has_drifted: !self.service.shared.drift(|_| true)?.is_empty(),
        })
    }

    /// Fails if no rollout can begin now.
    pub(super) fn check_no_upgrade(&self) -> Result<()> {
        ensure!(
            self.store().feature_level() >= FEATURE_LEVEL && !self.plan()?.is_some_and(|plan| plan.is_moving()),
            "an upgrade is in progress, or not committed: see `kontiki upgrade --status`, and run `kontiki upgrade --commit`"
        );
        Ok(())
    }

    /// Carries out an administrator's request. The inner error is a refusal, which another master would give too.
    pub(super) async fn decide_rollout(&self, request: &Request) -> Result<Result<()>> {
        let (Request::Start(action, _) | Request::Cancel(action)) = request;
        loop {
            self.store().read_index().await?;
            let (row, current) = self.rollout()?.unzip();
            let facts = self.reports(*action)?;
            let voters = Vec::from_iter(self.store().members().into_iter().filter(|it| !it.learner).map(|it| it.name));
            let vital = if voters.len() < 3 { voters } else { Vec::new() };

            let allowed = if matches!(request, Request::Cancel(_)) { Ok(()) } else { self.check_no_upgrade() };
            let fresh = self.new_rollout(*action);
            let plan = match allowed.and_then(|()| rollout::decide(request.clone(), current, fresh, &facts, &vital)) {
                Ok(plan) => plan,
                Err(refusal) => return Ok(Err(refusal)),
            };
            if self.store_rollout(&plan, row.as_ref(), self.delete_stale_reports(&facts)?).await? {
                return Ok(Ok(()));
            }
        }
    }

    /// The transaction that deletes some reports of services that are gone.
    fn delete_stale_reports(&self, facts: &Facts) -> Result<TxnRequest> {
        const DELETIONS_MAX: usize = 100;
        let present = BTreeSet::from_iter(facts.services.iter().map(|(service, _)| report_row(REPORTS, service)));
        let keys = records::rows(&self.store().view(), REPORTS)?.into_iter().map(|row| records::name_of(&row, ""));
        let stale = keys.filter(|key| !present.contains(key)).take(DELETIONS_MAX);
        Ok(records::txn(Vec::new(), stale.map(|key| records::delete(records::one(&key))).collect()))
    }
}

/// One round of a drain. `drained` is the plan for when the node is empty.
async fn drain_step(
    plan: &Rollout,
    turn: &Turn,
    drained: &Rollout,
    facts: &Facts,
    kube: &kube::Client,
) -> Result<Step> {
    let node = turn.service.name();
    if drain::is_cordoned(kube, node).await? == Some(false) {
        if !turn.cordons {
            return Ok(Step::Store(plan.cordoning()));
        }
        drain::set_cordoned(kube, node, true).await?;
    }

    let patience = REPLICA_PATIENCE.min(Duration::from_secs(plan.options.timeout_seconds.into()) / 2);
    Ok(match drain::evict_some(kube, node, plan.options.force, facts.waited < patience).await? {
        Progress::Empty => Step::Store(drained.clone()),
        Progress::Waiting(pods, why) => plan.wait(facts, pods, why),
        Progress::Refused(why) => plan.fail(why),
    })
}

//! The leader's side of the [`planner`]: it describes the members, and carries out the plan.

use std::{collections::BTreeSet, future::ready};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use openraft::{ChangeMembers, rt::watch::WatchReceiver as _};

use super::{
    Cluster, Failure, found_within,
    planner::{self, Candidate, Condition, Plan, Role},
};
use crate::{
    consensus::{progress::ALIVE, role_changes::Transition},
    error::Error,
    raft::type_config::LogId,
};

/// A plan, which is void once the membership that it was made for has changed.
pub(super) struct Change {
    plan: Plan,
    version: Option<LogId>,
}

impl Cluster {
    /// The members as they are at this moment: fit or lost, however briefly.
    fn candidates(&self) -> Vec<Candidate> {
        let replica = &self.replica;
        let in_sync = replica.in_sync();
        let zones = replica.zones();
        let candidate = |id: u64| {
            let role = match replica.is_voter(id) {
                true if id == replica.id() => Role::Leader,
                true => Role::Voter,
                false => Role::Spare,
            };
            let is_fit = replica.is_healthy(id) && (role != Role::Spare || in_sync.contains(&id));
            let condition = if is_fit { Condition::Fit } else { Condition::Lost };
            // A zone has the number of its first member. A member without one fails alone.
            let first_in_zone = zones.iter().find(|(_, zone)| zones.get(&id) == Some(zone));
            let zone = first_in_zone.map_or(id, |(first, _)| *first);
            Candidate { id, role, condition, zone, is_leaving: false }
        };
        replica.nodes().into_keys().map(candidate).collect()
    }

    fn is_fit(&self, id: u64) -> bool {
        self.candidates().iter().any(|member| member.id == id && member.condition == Condition::Fit)
    }

    /// Asks the planner, after `adjust` has added what the caller knows of the members.
    fn plan(&self, adjust: impl FnOnce(&mut [Candidate])) -> Result<Option<Change>, Failure> {
        // The version is read first, so that it is never newer than what the plan is based on.
        let version = *self.replica.raft.server_metrics().borrow_watched().membership_config.log_id();
        if !self.replica.leads() {
            return Err(Failure::NotLeader);
        }
        if self.replica.voters_changing() {
            return Err(Failure::Busy);
        }

        let mut members = self.candidates();
        adjust(&mut members);
        Ok(planner::plan(&members).map(|plan| Change { plan, version }))
    }

    /// Whether a majority of these members responds now. One that has failed a moment ago still counts as fit.
    async fn has_live_majority(&self, voters: &BTreeSet<u64>) -> bool {
        let replica = &self.replica;
        let limit = replica.peers.latency.at_least(ALIVE / 2);
        let responds = |id: u64| async move { id == replica.id() || replica.probe(id, limit).await.is_some() };

        let majority = voters.len() / 2 + 1;
        let responses = FuturesUnordered::from_iter(voters.iter().copied().map(responds));
        responses.filter(|has_responded| ready(*has_responded)).take(majority).count().await == majority
    }

    pub(super) async fn change_voters(&self, Change { plan, version }: Change) -> Result<(), Failure> {
        // Once it has begun, nothing is committed without a majority of the new voters.
        if !self.has_live_majority(&plan.voters).await {
            return Err(Error::NotEnoughStartedMembers.into());
        }
        self.change_if(version, ChangeMembers::ReplaceAllVoters(plan.voters.clone())).await?;

        for (id, reason) in plan.reasons {
            let transition = if plan.voters.contains(&id) { Transition::Promoted } else { Transition::Demoted };
            self.replica.report_role_change(id, transition, reason.text());
        }
        Ok(())
    }

    /// Makes the change that is due, if any. `condition` may overrule what a member's state at this moment suggests.
    pub(crate) async fn adjust_voters(&self, condition: impl Fn(&Candidate) -> Condition) {
        let planned = self.plan(|members| {
            for member in members {
                member.condition = condition(member);
            }
        });
        if let Ok(Some(change)) = planned
            && self.change_voters(change).await.is_err()
        {
            tracing::debug!("the change of the voters is postponed");
        }
    }

    fn plan_without(&self, voter: u64) -> Result<Option<Change>, Failure> {
        self.plan(|members| {
            for member in members {
                member.is_leaving = member.id == voter;
            }
        })
    }

    /// The change that takes the vote from a member that an administrator removes.
    pub(super) async fn plan_removal(&self, voter: u64) -> Result<Change, Failure> {
        // A new leader has not heard from every member yet, and would take those for lost.
        let others_are_fit = || self.candidates().iter().all(|it| it.id == voter || it.condition == Condition::Fit);
        found_within(self.replica.timing().election_max, || others_are_fit().then_some(())).await;

        let planned = found_within(ALIVE, || self.plan_without(voter).transpose()).await;
        planned.ok_or(Error::NotEnoughStartedMembers)?
    }

    /// Removes a silent member that has rejoined with a new ID, once that one is fit. Returns whether it is removed.
    pub(crate) async fn retire_previous(&self, previous: u64, successor: u64) -> bool {
        if !self.is_fit(successor) || self.replica.is_alive(previous) {
            return false;
        }

        if self.replica.is_voter(previous) {
            let Ok(Some(change)) = self.plan_without(previous) else { return false };
            if self.change_voters(change).await.is_err() {
                return false;
            }
        }
        self.change(ChangeMembers::RemoveNodes([previous].into())).await.is_ok()
    }

    /// Ends the waits that keep a spare from voting. It still gets no vote that the planner has no use for.
    pub(super) async fn promote_spare(&self, spare: u64) -> Result<(), Failure> {
        let planned = self.plan(|members| members.sort_by_key(|member| member.id != spare))?;
        if let Some(change) = planned.filter(|change| change.plan.voters.contains(&spare)) {
            return self.change_voters(change).await;
        }

        Err(if self.is_fit(spare) { Error::VoteNotNeeded } else { Error::LearnerNotReady }.into())
    }
}

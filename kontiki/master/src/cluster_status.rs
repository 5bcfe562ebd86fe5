//! The leader keeps the ClusterStatus up to date, and exports its conditions as a metric.
//!
//! It follows the rows of the backups and of the upgrade in its own replica. When one changes, and otherwise once a minute, it gathers
//! the report that `kontiki status` and `kontiki doctor` get, so all of them agree. The object is written only if it differs, and
//! only once the feature level allows it; the metric does not wait for that. No message holds a time that changes by the second.
//!
//! Nothing acts on the object. So a failure here is only logged and retried, and a change by somebody else is undone within a minute.

use std::{sync::Arc, time::Duration};

use anyhow::{Result, ensure};
use apiserver::Fence;
use jiff::Timestamp;
use kontiki_access::{
    backup_record,
    backup_report::{BackupReport, Problem},
};
use kontiki_api::{
    cluster_status::{BACKED_UP, ClusterState, ClusterStatus, ClusterStatusSpec, NAME, UPGRADED},
    condition::{self, Condition, Status, Time},
};
use kontiki_pki::records;
use kontiki_upgrade::summary::{Summary, Verdict};
use kube::api::{Api, Patch, PatchParams};
use prometheus_client::metrics::{family::Family, gauge::Gauge};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{components, upgrade::Upgrades};

/// How often the rows are looked at.
const POLL: Duration = Duration::from_secs(1);
/// A backup becomes overdue, and a master falls silent, without a change of any row.
const REFRESH: Duration = Duration::from_secs(60);

type ByCondition = Family<[(&'static str, String); 1], Gauge>;

/// Runs until told to end.
pub(crate) async fn run(upgrades: Arc<Upgrades>, stop: CancellationToken) -> Result<()> {
    let (api, failing) = (&upgrades.service.api, ByCondition::default());
    api.add_metrics(|registry| {
        let help = "On the leader: 1 while the cluster's backups fail or are overdue, or an upgrade has stopped";
        registry.register("kontiki_cluster_failing", help, failing.clone());
    });
    let (upgrades, failing) = (&*upgrades, &failing);
    api.while_leading(&stop, |fence| async move { Reporter::new(upgrades, failing, fence).keep().await }).await;
    ensure!(stop.is_cancelled(), "the store has stopped");
    Ok(())
}

/// It lives for one term as leader.
struct Reporter<'a> {
    upgrades: &'a Upgrades,
    failing: &'a ByCondition,
    objects: Api<ClusterStatus>,
}

impl Drop for Reporter<'_> {
    fn drop(&mut self) {
        self.failing.clear();
    }
}

impl<'a> Reporter<'a> {
    fn new(upgrades: &'a Upgrades, failing: &'a ByCondition, fence: Fence) -> Self {
        let client = components::in_process(&upgrades.service.api, &controllers::IDENTITY, Some(fence));
        Self { upgrades, failing, objects: Api::all(client) }
    }

    async fn keep(&self) {
        let (mut reported, mut due, mut retry) = (None, Instant::now(), POLL);
        loop {
            let inputs = Some(self.inputs());
            if self.upgrades.service.api.is_ready() && (inputs != reported || due <= Instant::now()) {
                let outcome = self.report().await;
                retry = if outcome.is_ok() { POLL } else { (2 * retry).min(REFRESH) };
                (reported, due) = (inputs, Instant::now() + if outcome.is_ok() { REFRESH } else { retry });
                if let Err(error) = outcome {
                    tracing::warn!(error = format!("{error:#}"), "cannot update the ClusterStatus now");
                }
            }
            store::polls::wait(POLL).await;
        }
    }

    /// The feature level, and the revisions of the rows that the status follows from.
    fn inputs(&self) -> (u32, Vec<i64>) {
        let store = &self.upgrades.service.store;
        let backups = records::rows(&store.view(), backup_record::ROWS);
        let rows = backups.into_iter().flatten().chain(self.upgrades.plan_row());
        (store.feature_level(), rows.map(|row| row.mod_revision).collect())
    }

    async fn report(&self) -> Result<()> {
        let report = self.upgrades.store_report().await?.store;
        let (plan, level) = (self.upgrades.plan()?, self.upgrades.service.store.feature_level());
        let upgrade = Summary::of(plan.as_ref(), level, &report.members);
        let conditions = conditions(report.backup.as_ref(), &upgrade, apimachinery::clock::now());
        for Condition { type_, status, .. } in &conditions {
            self.failing.get_or_create(&[("condition", type_.clone())]).set((*status == Status::False).into());
        }
        if level < kontiki_api::FEATURE_LEVEL {
            return Ok(());
        }
        let state = ClusterState {
            feature_level: Some(level),
            last_backup_time: report.backup.and_then(|it| Timestamp::from_second(it.last_good?).ok()).map(Time),
            upgrade_commit_time: plan.and_then(|plan| plan.commit_at).map(Time::in_seconds),
            ..ClusterState::default()
        };
        self.write(state, conditions).await
    }

    async fn write(&self, mut state: ClusterState, conditions: [Condition; 3]) -> Result<()> {
        let mut object = ClusterStatus::new(NAME, ClusterStatusSpec::default());
        let stored = match self.objects.get_opt(NAME).await? {
            Some(stored) => stored.status,
            None => self.objects.create(&Default::default(), &object).await?.status,
        };
        state.conditions = stored.as_ref().map_or_default(|stored| stored.conditions.clone());
        for new in conditions {
            condition::set(&mut state.conditions, new);
        }
        object.status = Some(state);
        if object.status != stored {
            let apply = PatchParams::apply(controllers::IDENTITY.component).force();
            self.objects.patch_status(NAME, &apply, &Patch::Apply(&object)).await?;
        }
        Ok(())
    }
}

/// Ready, BackedUp and Upgraded. Ready repeats the worse of the other two.
fn conditions(backups: Option<&BackupReport>, upgrade: &Summary, now: Timestamp) -> [Condition; 3] {
    let (status, reason, message) = backed_up(backups);
    let backed_up = Condition::new(BACKED_UP, status, reason, &message, now);
    let status = match upgrade.verdict {
        Verdict::Closed => Status::True,
        Verdict::Stopped => Status::False,
        _ => Status::Unknown,
    };
    let upgraded = Condition::new(UPGRADED, status, upgrade.reason, &upgrade.line(), now);
    let with = |status| [&backed_up, &upgraded].into_iter().find(|condition| condition.status == status);
    let ready = match with(Status::False).or_else(|| with(Status::Unknown)) {
        Some(worse) => Condition::ready(worse.status, &worse.reason, &worse.message, now),
        None => Condition::ready(Status::True, "Healthy", "Backups are made, and no upgrade is open.", now),
    };
    [ready, backed_up, upgraded]
}

fn backed_up(report: Option<&BackupReport>) -> (Status, &'static str, String) {
    let problems = report.map_or(&[][..], |report| &report.problems);
    let (status, reason, state) = match report {
        _ if problems.iter().any(|problem| problem.failing) => (Status::False, "Failing", "Backups are failing."),
        None | Some(BackupReport { last_good: None, .. }) => (Status::Unknown, "NoBackup", "There is no backup yet."),
        Some(BackupReport { remote: true, .. }) => (Status::True, "Saved", "Backups arrive at --backup-to."),
        Some(_) => (Status::True, "LocalOnly", "Backups stay on the masters' disks, since --backup-to is not set."),
    };
    let sentence = |Problem { failing, message, fix }: &Problem| {
        format!(" {}: {message}; {fix}.", if *failing { "Failure" } else { "Warning" })
    };
    (status, reason, state.to_owned() + &String::from_iter(problems.iter().map(sentence)))
}

#[cfg(test)]
mod tests {
    use kontiki_upgrade::{
        plan::{Facts, Plan, decide},
        protocol::Request,
    };

    use super::*;

    fn judged(backups: Option<&BackupReport>, plan: Option<&Plan>) -> [Condition; 3] {
        conditions(backups, &Summary::of(plan, 2, &[]), Timestamp::UNIX_EPOCH)
    }

    fn ready(backups: Option<&BackupReport>, plan: Option<&Plan>) -> String {
        let [ready, ..] = judged(backups, plan);
        format!("{:?} {}", ready.status, ready.reason)
    }

    #[test]
    fn only_failing_backups_and_a_stopped_upgrade_make_the_cluster_not_ready() {
        let problem = |failing| Problem { failing, message: "on m1: it is gone".into(), fix: "create it".into() };
        let mut backups = BackupReport { last_good: Some(1), problems: vec![problem(false)], ..Default::default() };
        let mut plan = decide(Request::Commit, None, &Facts::default(), 1).unwrap();
        assert_eq!(ready(None, None), "Unknown NoBackup");
        assert_eq!(ready(Some(&backups), None), "True Healthy");
        assert_eq!(ready(Some(&backups), Some(&plan)), "Unknown Committing");
        backups.problems = vec![problem(true)];
        assert_eq!(ready(Some(&backups), Some(&plan)), "False Failing");
        assert_eq!(
            judged(Some(&backups), None)[0].message,
            "Backups are failing. Failure: on m1: it is gone; create it."
        );
        plan.stopped = Some("m1 is gone".to_owned());
        assert_eq!(ready(None, Some(&plan)), "False Stopped");
    }

    #[test]
    fn a_backup_that_only_gets_older_needs_no_write() {
        let aged = |seconds: u64| {
            let (summary, age_seconds) = (format!("{seconds}s old"), Some(seconds));
            judged(Some(&BackupReport { summary, age_seconds, last_good: Some(1), ..Default::default() }), None)
        };
        assert_eq!(aged(1), aged(50));
    }
}

//! The leader checks the machines, and reports the result as the ClusterStatus, as metrics and as alerts.
//!
//! It follows the nodes, the other masters, and the rows of the backups, the upgrade and the rollout. When one changes, and otherwise once a
//! minute, it runs the checks that `kontiki why` has for them, so all agree. The object is written only if it differs, and only once
//! the feature level allows it; the metrics do not wait for that.
//!
//! Nothing acts on the object. So a failure here is only logged and retried, and a change by somebody else is undone within a minute.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::{Result, ensure};
use apimachinery::stored::StoredObject;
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
use kontiki_problems::{
    list::{Problems, Scope},
    survey,
};
use kontiki_upgrade::summary::{Summary, Verdict};
use kube::api::{Api, Patch, PatchParams};
use parking_lot::Mutex;
use prometheus_client::metrics::{family::Family, gauge::Gauge};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{
    alerts::{Alerts, Outbox, RECHECK, excuse_planned},
    components,
    failure_metrics::{self, Summaries, encode_gauge, label, on_scrape},
    upgrade::{Upgrades, rollout},
};

/// The type of the condition about all problems of [`Scope::Machines`] that no other condition has.
const OPERATIONAL: &str = "Operational";
const PROBLEM: failure_metrics::Gauge =
    ("kontiki_problem", "On the leader: 1 for each problem of the masters and nodes");
/// How often the inputs are looked at.
const POLL: Duration = Duration::from_secs(1);
/// A backup becomes overdue, or a node short of memory, without a change of any input.
const REFRESH: Duration = Duration::from_secs(60);
/// After a problem has appeared or gone, checks follow closely for this long, which is enough for its alert to begin or end.
const UNSETTLED: Duration = Duration::from_secs(40);

type ByCondition = Family<[(&'static str, String); 1], Gauge>;

/// What the metrics show.
#[derive(Default)]
struct Exported {
    failing: ByCondition,
    /// The check and the subject of each problem.
    problems: Mutex<BTreeSet<(&'static str, String)>>,
}

/// Runs until `stop`.
pub(crate) async fn run(alerts: Arc<Alerts>, stop: CancellationToken) -> Result<()> {
    let api = &alerts.upgrades.service.api;
    let exported = Arc::new(Exported::default());
    api.add_metrics(|registry| {
        let help = "On the leader: 1 while a condition of the ClusterStatus is False";
        registry.register("kontiki_cluster_failing", help, exported.failing.clone());
    });
    let scraped = exported.clone();
    on_scrape(api, move |mut encoder| {
        let problems = scraped.problems.lock();
        let series = problems.iter().map(|(check, it)| (vec![("check", label(check)), ("subject", label(it))], 1));
        encode_gauge(&mut encoder, PROBLEM, series)
    });

    let alerts = &*alerts;
    let exported = &*exported;
    let lead = api.while_leading(&stop, |fence| async move { Reporter::new(alerts, exported, fence).run().await });
    tokio::join!(lead, stop.run_until_cancelled(alerts.watch_quorum()));
    ensure!(stop.is_cancelled(), "the store has stopped");
    Ok(())
}

/// It lives for one term as leader.
struct Reporter<'a> {
    alerts: &'a Alerts,
    upgrades: &'a Upgrades,
    exported: &'a Exported,
    outbox: Option<Outbox>,
    tainted_nodes: Summaries<()>,
    objects: Api<ClusterStatus>,
}

/// What a master knows without a request. A change of it calls for a check.
#[derive(PartialEq)]
struct Inputs {
    feature_level: u32,
    /// The revisions of the rows of the backups, the upgrade and the rollout.
    revisions: Vec<i64>,
    silent_masters: usize,
    impairments: usize,
    tainted_nodes: usize,
}

/// A node that is not Ready, or has stopped renewing its Lease, gets one of these taints. A false match only costs a check.
fn is_tainted(node: &StoredObject) -> Option<()> {
    let json = str::from_utf8(node.json()).ok()?;
    ["node.kubernetes.io/unreachable", "node.kubernetes.io/not-ready"]
        .iter()
        .any(|key| json.contains(key))
        .then_some(())
}

impl Drop for Reporter<'_> {
    fn drop(&mut self) {
        self.exported.failing.clear();
        self.exported.problems.lock().clear();
    }
}

impl<'a> Reporter<'a> {
    fn new(alerts: &'a Alerts, exported: &'a Exported, fence: Fence) -> Self {
        let upgrades = &*alerts.upgrades;
        let client = components::in_process(&upgrades.service.api, &controllers::IDENTITY, Some(fence));
        let tainted_nodes = Summaries::new(is_tainted);
        Self { alerts, upgrades, exported, outbox: alerts.outbox(fence), tainted_nodes, objects: Api::all(client) }
    }

    async fn run(&self) {
        let nodes = async {
            if let Err(error) = self.tainted_nodes.follow(&self.upgrades.service.api, "", "nodes").await {
                tracing::warn!(%error, "the nodes are checked only once a minute");
            }
        };
        tokio::join!(nodes, Box::pin(self.keep()), Box::pin(self.alerts.lead(self.outbox.as_ref())));
    }

    async fn keep(&self) {
        let mut reported = None;
        let mut due = Instant::now();
        let mut unsettled_until = due;
        let mut retry = POLL;
        loop {
            let inputs = Some(self.inputs());
            if !self.upgrades.service.api.is_ready() || (inputs == reported && Instant::now() < due) {
                store::polls::wait(POLL).await;
                continue;
            }

            let previous = self.exported.problems.lock().clone();
            let outcome = self.report().await;
            let current = self.exported.problems.lock().clone();
            let now = Instant::now();
            if current != previous || (inputs != reported && !current.is_empty()) {
                unsettled_until = now + UNSETTLED;
            }
            reported = inputs;

            retry = if outcome.is_ok() { POLL } else { (2 * retry).min(REFRESH) };
            due = match outcome {
                Ok(()) if now < unsettled_until => now,
                Ok(()) => now + REFRESH,
                Err(error) => {
                    tracing::warn!(error = format!("{error:#}"), "cannot update the ClusterStatus now");
                    now + retry
                }
            };
            // However much changes, the nodes are listed no more often than this.
            store::polls::wait(RECHECK).await;
        }
    }

    fn inputs(&self) -> Inputs {
        let store = &self.upgrades.service.store;
        let backups = records::rows(&store.view(), backup_record::ROWS);
        let rollout = store.view().get(rollout::PLAN.as_bytes());
        let rows = backups.into_iter().flatten().chain(self.upgrades.plan_row()).chain(rollout);
        Inputs {
            feature_level: store.feature_level(),
            revisions: rows.map(|row| row.mod_revision).collect(),
            silent_masters: store.members().iter().filter(|member| !store.reaches(member.id)).count(),
            impairments: store.impairments().len(),
            tainted_nodes: self.tainted_nodes.count(),
        }
    }

    async fn report(&self) -> Result<()> {
        let store = &self.upgrades.service.store;
        let group = self.upgrades.store_report().await?;
        let plan = self.upgrades.plan()?;
        let level = store.feature_level();
        let upgrade = Summary::of(plan.as_ref(), level, &group.store.members);
        let client = components::reader(&self.upgrades.service.api);
        let found = survey::of_machines(&client, &group, upgrade.clone(), self.alerts.analyse(Scope::Machines)).await;

        // A leader that is cut off would blame all the others.
        ensure!(store.has_quorum(), "there is no quorum");
        if let Some(outbox) = &self.outbox {
            outbox.observe(Scope::Machines, &excuse_planned(store, &found), Instant::now());
        }
        *self.exported.problems.lock() = found.items.iter().map(|it| (it.check, it.subject.clone())).collect();

        let backup = group.store.backup;
        let conditions = conditions(backup.as_ref(), &upgrade, &found, apimachinery::clock::now());
        for Condition { type_, status, .. } in &conditions {
            let is_failing = *status == Status::False;
            self.exported.failing.get_or_create(&[("condition", type_.clone())]).set(is_failing.into());
        }
        if level < kontiki_api::FEATURE_LEVEL {
            return Ok(());
        }
        let state = ClusterState {
            feature_level: Some(level),
            last_backup_time: backup.and_then(|it| Timestamp::from_second(it.last_good?).ok()).map(Time),
            upgrade_commit_time: plan.and_then(|plan| plan.commit_at).map(Time::in_seconds),
            ..ClusterState::default()
        };
        self.write(state, conditions).await
    }

    async fn write(&self, mut state: ClusterState, conditions: [Condition; 4]) -> Result<()> {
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

/// Ready, BackedUp, Upgraded and Operational. Ready repeats the worst of the others.
fn conditions(backups: Option<&BackupReport>, upgrade: &Summary, found: &Problems, now: Timestamp) -> [Condition; 4] {
    let (status, reason, message) = backed_up(backups);
    let backed_up = Condition::new(BACKED_UP, status, reason, &message, now);
    let status = match upgrade.verdict {
        Verdict::Closed => Status::True,
        Verdict::Stopped => Status::False,
        _ => Status::Unknown,
    };
    let upgraded = Condition::new(UPGRADED, status, upgrade.reason, &upgrade.line(), now);
    let operational = operational(found, now);
    let with = |status| [&backed_up, &upgraded, &operational].into_iter().find(|condition| condition.status == status);
    let ready = match with(Status::False).or_else(|| with(Status::Unknown)) {
        Some(worse) => Condition::ready(worse.status, &worse.reason, &worse.message, now),
        None => Condition::ready(
            Status::True,
            "Healthy",
            "Backups are made, no upgrade is open, and masters and nodes are well.",
            now,
        ),
    };
    [ready, backed_up, upgraded, operational]
}

fn operational(found: &Problems, now: Timestamp) -> Condition {
    let own = found.items.iter().filter(|problem| !["backups", "upgrade"].contains(&problem.check));
    let messages = Vec::from_iter(own.map(|problem| problem.message.as_str()));
    if !messages.is_empty() {
        let message = format!("`kontiki why` has the fixes for these problems: {}", messages.join("; "));
        return Condition::new(OPERATIONAL, Status::False, "Problems", &message, now);
    }
    match found.unchecked.first() {
        Some(unchecked) => Condition::new(OPERATIONAL, Status::Unknown, "Unchecked", unchecked, now),
        None => Condition::new(OPERATIONAL, Status::True, "NoProblem", "Masters and nodes are well.", now),
    }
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
    use kontiki_problems::list::Topic;
    use kontiki_upgrade::{
        plan::{Facts, Plan, decide},
        protocol::Request,
    };

    use super::*;

    fn judged(backups: Option<&BackupReport>, plan: Option<&Plan>) -> [Condition; 4] {
        conditions(backups, &Summary::of(plan, 2, &[]), &Problems::default(), Timestamp::UNIX_EPOCH)
    }

    fn ready(backups: Option<&BackupReport>, plan: Option<&Plan>) -> String {
        let [ready, ..] = judged(backups, plan);
        format!("{:?} {}", ready.status, ready.reason)
    }

    #[test]
    fn failing_backups_and_a_stopped_upgrade_make_the_cluster_not_ready() {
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
    fn a_cluster_with_a_dead_or_unchecked_machine_is_not_healthy() {
        let backups = BackupReport { last_good: Some(1), ..Default::default() };
        let upgrade = Summary::of(None, 2, &[]);
        let mut found = Problems { unchecked: vec!["nodes: timed out".to_owned()], ..Problems::default() };
        let [ready, ..] = conditions(Some(&backups), &upgrade, &found, Timestamp::UNIX_EPOCH);
        assert_eq!((ready.status, ready.reason.as_str()), (Status::Unknown, "Unchecked"));

        found.add(Topic::Node, "machine/w1".to_owned(), "node/w1: is not ready".to_owned(), String::new());
        let [ready, ..] = conditions(Some(&backups), &upgrade, &found, Timestamp::UNIX_EPOCH);
        assert_eq!((ready.status, ready.reason.as_str()), (Status::False, "Problems"));
        assert!(ready.message.ends_with("node/w1: is not ready"), "{}", ready.message);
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

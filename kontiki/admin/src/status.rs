//! `kontiki status`: masters, nodes and pods, their versions, and whether a master can be restarted.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use anyhow::{Context as _, Result, anyhow};
use apimachinery::text::printable;
use clap::Args;
use kontiki_access::{
    backup_report::BackupReport,
    connection::{Connection, TargetArgs, is_denied},
    culprits::GroupReport,
    master_events::RoleChange,
    objects,
    output::Output,
    store_report::{self, MOVED_OR_LOST, MemberReport, Role, StoreReport},
    target::Target,
    tolerance::Tolerance,
};
use kontiki_host::{flags::long_duration, release, text::align};
use kontiki_problems::{
    list::{Finder, Problems},
    masters::wrong_clocks,
    pod_traffic::PodTraffic,
    survey::{Survey, Timeouts},
};
use kontiki_upgrade::summary::Verdict;
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout};

use crate::backup::rehearse;

mod restart;

use restart::Restart;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Asking for the state of a rehearsal needs a quorum, and the table of masters does not.
const REHEARSAL_TIMEOUT: Duration = Duration::from_secs(2);
const TIMEOUTS: Timeouts = Timeouts { request: Duration::from_secs(5), total: Duration::from_secs(10) };
const WAIT_PAUSE: Duration = Duration::from_millis(250);

/// Flags of `kontiki status`.
#[derive(Args, Clone, Debug)]
pub struct StatusArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    /// The output format
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: Output,
    /// First wait up to this long, such as 2m, until every master responds and has caught up
    #[arg(long, value_name = "DURATION", value_parser = long_duration)]
    pub(crate) wait: Option<Duration>,
    /// Finds the broken objects. Without it, they are not shown.
    #[arg(skip)]
    pub problems: Option<Finder>,
}

/// Everything that is shown; its JSON form is the output of `-o json`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    masters: Vec<MasterRow>,
    restart: Restart,
    /// Which zones may fail, if the masters have any.
    zones: Option<String>,
    last_role_change: Option<RoleChange>,
    api_vip: Option<IpAddr>,
    backup: Option<BackupReport>,
    memory: Option<apiserver::MemoryReport>,
    /// The state of an upgrade that is not over.
    upgrade: Option<String>,
    warnings: Vec<String>,
    #[serde(flatten)]
    workload: Workload,
    /// When a rehearsal of the backups last succeeded; `None` if that is not known.
    rehearsal: Option<String>,
    /// `None` if none was found, but the objects could not be analysed.
    problems: Option<Problems>,
    /// Why the command fails.
    error: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MasterRow {
    #[serde(flatten)]
    member: MemberReport,
    may_restart: bool,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Workload {
    /// `None` if they are not known.
    nodes: Option<Vec<NodeRow>>,
    unscheduled_pods: usize,
    pod_traffic: Option<PodTraffic>,
    /// The nodes were read without a quorum.
    stale: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct NodeRow {
    name: String,
    ready: bool,
    running_pods: usize,
    pods: usize,
    pod_cidr: String,
    address: String,
    version: String,
}

/// Prints the masters and the nodes. Without a quorum it prints what is known, and then fails with what to do.
pub async fn show(args: &StatusArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let connection = Connection::find(&args.target)?;
    let store = wait_until_settled(&connection, args.wait).await;
    let report = match (&connection, &store) {
        (Connection::Local(_, target), _) => with_local_hosts(target, store.as_ref().ok().map(|it| &it.store)),
        (_, Ok(report)) => report.store.clone(),
        (_, Err(_)) => match wrong_clocks(&connection, &store).await.first() {
            Some(culprit) => return store.map(drop).context(format!("{}; {}", culprit.message, culprit.fix)),
            None => return store.map(drop),
        },
    };
    let (access, mut workload) = (connection.api()?, Workload::default());
    let (survey, rehearsal, last_role_change, mut outcome) = tokio::join!(
        Survey::of(&connection, &store, args.problems.map(|find| find(access)), TIMEOUTS),
        last_rehearsal(&connection, &report),
        last_role_change(&connection, &report),
        read_workload(&connection, &report, &mut workload)
    );
    let survey = survey?;
    let (problems, crashing) = (survey.problems(), survey.crashing.as_deref());
    let summary = problems.summary();
    let mut group = GroupReport::from(report);
    group.culprits = survey.sick_masters;
    let report = &group.store;
    let row = |member: &MemberReport| MasterRow {
        member: member.clone(),
        may_restart: restart::may_restart(&group, crashing, member),
    };
    let mut status = Status {
        masters: report.members.iter().map(row).collect(),
        restart: Restart::of(&group, VERSION).unless_crashing(crashing),
        zones: Tolerance::about_zones(&report.members),
        last_role_change,
        api_vip: report.api_vip,
        backup: report.backup.clone(),
        memory: survey.memory,
        upgrade: survey.upgrade.filter(|summary| summary.verdict != Verdict::Closed).map(|summary| summary.line()),
        warnings: report.warnings.clone(),
        workload,
        rehearsal,
        problems: Some(problems).filter(|found| survey.objects.is_some() || !found.items.is_empty()),
        error: None,
    };
    if args.output == Output::Table {
        say(&master_table(&status));
    }
    if let Some(wait) = args.wait.filter(|_| !status.restart.settled) {
        outcome = Err(anyhow!(
            "not every master has caught up after {} s: {}",
            wait.as_secs(),
            printable(&status.restart.message)
        ));
    }
    status.error = outcome.as_ref().err().map(|error| format!("{error:#}"));
    match args.output {
        Output::Json => say(&serde_json::to_string_pretty(&status)?),
        Output::Table => node_table(&status.workload).iter().chain(&summary).for_each(|text| say(text)),
    }
    outcome
}

async fn last_rehearsal(connection: &Connection, report: &StoreReport) -> Option<String> {
    report.members.iter().find(|member| member.role == Role::Leader)?;
    timeout(REHEARSAL_TIMEOUT, rehearse::last_success(connection)).await.ok()?.ok()
}

async fn last_role_change(connection: &Connection, report: &StoreReport) -> Option<RoleChange> {
    report.members.iter().find(|member| member.role == Role::Leader)?;
    RoleChange::recent(connection).await.ok()?.pop()
}

/// The first report in which every member is healthy, or the last one within the time.
async fn wait_until_settled(connection: &Connection, wait: Option<Duration>) -> Result<GroupReport> {
    let deadline = Instant::now() + wait.unwrap_or_default();
    loop {
        let report = connection.store_report().await;
        let is_final = match &report {
            Ok(report) => Restart::of(report, VERSION).settled,
            Err(error) => is_denied(error),
        };
        if is_final || Instant::now() >= deadline {
            return report;
        }
        sleep(WAIT_PAUSE).await;
    }
}

/// A local cluster shows all of its masters, even those that are not members or when none responds.
fn with_local_hosts(target: &Target, report: Option<&StoreReport>) -> StoreReport {
    let (voter, mut report) = (report.is_none(), report.cloned().unwrap_or_default());
    for (name, url) in &target.masters {
        if !report.members.iter().any(|member| member.name == *name) {
            let (name, address) = (name.clone(), store_report::host(url));
            report.members.push(MemberReport { name, address, voter, ..MemberReport::default() });
        }
    }
    report.members.sort_by(|a, b| a.name.cmp(&b.name));
    report
}

/// Fills in the nodes. Without a quorum it fills in the last known ones, and fails.
async fn read_workload(connection: &Connection, report: &StoreReport, workload: &mut Workload) -> Result<()> {
    let restart = match connection {
        Connection::Local(cluster, _) if cluster.workers().next().is_none() => return Ok(()),
        Connection::Local(..) => "`kontiki up` starts them again",
        _ => "start them again",
    };
    let silent = report.members.iter().filter(|member| member.role == Role::Silent);
    let silent: Vec<String> = silent.map(|member| printable(&member.name)).collect();
    anyhow::ensure!(silent.len() < report.members.len(), "no master responds: {restart}");
    let kube = connection.api()?.client("kontiki-status").await?;
    // Silent masters may have left the cluster, so only a read tells whether there is a quorum.
    let has_majority = silent.len() * 2 < report.members.len();
    let limit = Duration::from_secs(if has_majority { 30 } else { 2 });
    let current = async { tokio::try_join!(objects::nodes(&kube), objects::pods(&kube)) };
    let error = match timeout(limit, current).await.context("the masters do not respond").flatten() {
        Ok((nodes, pods)) => {
            *workload = count_pods(nodes, &pods);
            return Ok(());
        }
        Err(error) => error,
    };
    if let Ok(Ok((nodes, pods))) = timeout(Duration::from_secs(5), objects::last_known(&kube)).await {
        *workload = Workload { stale: true, ..count_pods(nodes, &pods) };
    }
    if silent.is_empty() || (has_majority && !workload.stale) {
        return Err(error);
    }
    Err(anyhow!(
        "the current state is not known: a majority of the masters is needed, and these are silent: {}. \
         To continue, {restart}; {MOVED_OR_LOST}",
        silent.join(", ")
    ))
}

fn count_pods(nodes: Vec<objects::Node>, all_pods: &[objects::Pod]) -> Workload {
    let mut counts: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    for pod in all_pods {
        let (running, all) = counts.entry(&pod.node).or_default();
        *running += usize::from(pod.running);
        *all += 1;
    }
    let row = |node: objects::Node| {
        let (running_pods, pods) = counts.get(node.name.as_str()).copied().unwrap_or_default();
        let version = release::of(&node.version).to_owned();
        NodeRow {
            name: node.name,
            ready: node.ready,
            running_pods,
            pods,
            pod_cidr: node.pod_cidr,
            address: node.address,
            version,
        }
    };
    let unscheduled_pods = counts.get("").map_or(0, |(_, all)| *all);
    let pod_traffic = Some(PodTraffic::of(&nodes));
    Workload { nodes: Some(nodes.into_iter().map(row).collect()), unscheduled_pods, pod_traffic, stale: false }
}

fn master_table(status: &Status) -> String {
    let mut rows = vec![["MASTER", "ROLE", "TERM", "APPLIED", "LAG", "ADDRESS", "VERSION"].map(str::to_owned).to_vec()];
    for MasterRow { member, .. } in &status.masters {
        let numbers = member.state.as_ref().map(|state| [state.term, state.applied, state.lag].map(|n| n.to_string()));
        let mut row = vec![member.name.clone(), member.role.text().to_owned()];
        row.extend(numbers.unwrap_or_else(|| ["-"; 3].map(str::to_owned)));
        row.extend([member.address.clone(), member.version.clone().unwrap_or_else(|| "-".to_owned())]);
        rows.push(row);
    }
    let mut lines = vec![format!("Restart: {}", status.restart.message)];
    lines.extend(status.zones.iter().map(|zones| format!("Zones: {zones}")));
    lines.extend(status.last_role_change.iter().map(|change| format!("Last change of role: {}", change.line())));
    lines.extend(status.upgrade.iter().map(|state| format!("Upgrade: {state}")));
    lines.extend(status.api_vip.map(|address| format!("Virtual address: {address}")));
    if let Some(backup) = &status.backup {
        lines.push(format!("Last good backup: {}", backup.summary));
        for problem in &backup.problems {
            let label = if problem.failing { "BACKUPS ARE FAILING" } else { "Backup warning" };
            lines.push(format!("{label}: {}; {}", problem.message, problem.fix));
        }
    }
    lines.extend(status.rehearsal.iter().map(|when| format!("Last good rehearsal: {when}")));
    if let Some(memory) = &status.memory {
        lines.push(format!("Memory: {}", memory.summary()));
        lines.extend(memory.problems.iter().map(|(message, fix)| format!("Memory warning: {message}; {fix}")));
    }
    lines.extend(status.warnings.iter().cloned());
    let lines: Vec<String> = lines.iter().map(|line| printable(line)).collect();
    format!("{}\n{}\n", align(&rows), lines.join("\n"))
}

fn node_table(workload: &Workload) -> Option<String> {
    let mut rows = vec![["NODE", "STATUS", "PODS", "POD RANGE", "ADDRESS", "VERSION"].map(str::to_owned).to_vec()];
    for node in workload.nodes.as_ref()? {
        let status = if node.ready { "Ready" } else { "NotReady" };
        let pods = format!("{}/{}", node.running_pods, node.pods);
        rows.push(
            [node.name.as_str(), status, &pods, &node.pod_cidr, &node.address, &node.version]
                .map(str::to_owned)
                .to_vec(),
        );
    }
    if workload.unscheduled_pods > 0 {
        rows.push(vec!["(none)".into(), "-".into(), format!("0/{}", workload.unscheduled_pods)]);
    }
    let heading = if workload.stale { "As last known:\n" } else { "" };
    Some(format!("{heading}{}\n{}\n", align(&rows), workload.pod_traffic.as_ref()?.text()))
}

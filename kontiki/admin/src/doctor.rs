//! `kontiki doctor`: checks a machine before Kontiki is installed on it, and a cluster afterwards.

mod hardening;
mod machine;
mod matrix;

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};
use kontiki_access::{
    connection::{Connection, NoCluster, TargetArgs},
    output::Output,
};
use kontiki_preflight::{Finding, Findings, Level};
use kontiki_problems::{
    list::Finder,
    nodes,
    survey::{Survey, Timeouts},
};
use serde::Serialize;

use self::matrix::Matrix;
use crate::node_loss;

/// Each of them probes all nodes, so the matrix of a larger cluster has only some rows.
const ROWS_MAX: usize = 64;
const TIMEOUTS: Timeouts = Timeouts { request: Duration::from_secs(20), total: Duration::from_secs(120) };

/// Flags of `kontiki doctor`.
#[derive(Args, Clone, Debug)]
pub struct DoctorArgs {
    /// Check only this machine, for this role; --dir is then the role's data directory
    #[arg(long, value_enum, conflicts_with_all = ["kubeconfig", "context", "nodes"])]
    role: Option<Role>,
    #[command(flatten)]
    target: TargetArgs,
    /// Probe pod traffic only from this node, and analyse only its loss; repeatable
    #[arg(long = "node", value_name = "NAME")]
    nodes: Vec<String>,
    /// Also list where the cluster departs from the hardened configuration, and fail if it does
    #[arg(long, conflicts_with = "role")]
    hardened: bool,
    /// The output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
    /// Finds the broken objects. Without it, they are not checked.
    #[arg(skip)]
    pub problems: Option<Finder>,
}

/// What a machine is for.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// A master that runs pods too
    Server,
    /// A master without pods
    ServerOnly,
    /// A node that only runs pods
    Agent,
}

/// The output of `-o json`.
#[derive(Default, Serialize)]
struct Report {
    /// No check failed, and `unchecked` is empty.
    ok: bool,
    /// What could not be looked at in the cluster, and why.
    unchecked: Vec<String>,
    machine: Findings,
    cluster: Findings,
    /// It has a part in `ok` only with `--hardened`.
    hardening: Findings,
    matrix: Matrix,
    /// It has no part in `ok`: every small cluster has machines that it cannot lose.
    #[serde(rename = "nodeLoss")]
    node_loss: node_loss::Report,
}

/// Runs the checks and prints the report. Returns whether all could be made, and none failed.
pub async fn run(args: DoctorArgs, say: &mut dyn FnMut(&str)) -> Result<bool> {
    let report = check(&args).await?;
    say(&match args.output {
        Output::Json => serde_json::to_string_pretty(&report)?,
        Output::Table => report.text(args.hardened),
    });
    Ok(report.ok)
}

/// The report without the analysis of the objects and the check of the configuration file, which quote what may be secret.
pub(crate) async fn for_bundle(target: TargetArgs) -> Result<String> {
    let args =
        DoctorArgs { role: None, target, nodes: Vec::new(), hardened: false, output: Output::Table, problems: None };
    let mut report = check(&args).await?;
    report.machine.0.retain(|finding| finding.check != "config");
    Ok(report.text(false))
}

async fn check(args: &DoctorArgs) -> Result<Report> {
    let mut report = Report::default();
    let dir = args.target.dir.as_deref();
    match args.role {
        Some(role) => report.machine = machine::check(role, dir).await,
        None => match Connection::find(&args.target) {
            Ok(connection) => {
                if let Connection::Master(dir, ..) = &connection {
                    let role = if machine::has_agent(None) { Role::Server } else { Role::ServerOnly };
                    report.machine = machine::check(role, Some(dir)).await;
                }
                check_cluster(&connection, args, &mut report).await?;
            }
            Err(error) => without_cluster(args, error, &mut report).await?,
        },
    }
    let failed = report.machine.failed() || report.cluster.failed() || args.hardened && report.hardening.failed();
    report.ok = !failed && report.unchecked.is_empty();
    Ok(report)
}

/// Checks the machine instead, unless the user named a cluster or has one that cannot be used.
async fn without_cluster(args: &DoctorArgs, error: anyhow::Error, report: &mut Report) -> Result<()> {
    let TargetArgs { dir, kubeconfig, context } = &args.target;
    let is_agent = machine::has_agent(dir.as_deref());
    let is_named = kubeconfig.is_some() || context.is_some() || !args.nodes.is_empty() || args.hardened;
    let is_absent = if dir.is_some() { is_agent } else { error.is::<NoCluster>() };
    ensure!(is_absent && !is_named, "{error:#}. To check only this machine, give --role");
    report.machine = machine::check(if is_agent { Role::Agent } else { Role::Server }, dir.as_deref()).await;
    let advice = "none found; to check one, run this on a master or give --kubeconfig";
    report.cluster.0.push(Finding::skipped("cluster", advice));
    Ok(())
}

async fn check_cluster(connection: &Connection, args: &DoctorArgs, report: &mut Report) -> Result<()> {
    let (access, store) = (connection.api()?, connection.store_report().await);
    let objects = args.problems.map(|find| find(access.clone()));
    let survey = Survey::of(connection, &store, objects, TIMEOUTS).await?;
    (report.cluster.0, report.unchecked) = (survey.findings(), survey.problems().unchecked);
    let (Ok(group), Some(agents)) = (store, survey.agents) else { return Ok(()) };
    let kube = access.client("kontiki-doctor").await?;
    report.hardening.0 = hardening::check(&kube, &survey.masters, &agents.hosts).await;
    probe_traffic(&kube, agents, &args.nodes, report).await?;
    match node_loss::analyse(&kube, &group.store.members, &args.nodes).await {
        Ok(losses) => report.node_loss = losses,
        Err(error) => {
            let message = format!("cannot list nodes, pods and volumes: {}", nodes::refusal(&error.into()).1);
            report.unchecked.push(format!("node-loss: {message}"));
            report.cluster.0.push(Finding::skipped("node-loss", message));
        }
    }
    Ok(())
}

/// Has the agents probe all paths now. The list of problems has what their regular probes have found.
async fn probe_traffic(
    kube: &kube::Client,
    agents: nodes::Agents,
    chosen: &[String],
    report: &mut Report,
) -> Result<()> {
    let (nodes::Agents { nodes: all, mut responding, unreachable, .. }, findings) = (agents, &mut report.cluster.0);
    for name in chosen {
        ensure!(all.iter().any(|node| node.name == *name), "there is no node {name:?}: see `kontiki status`");
    }
    responding.retain(|name| chosen.is_empty() || chosen.contains(name));
    if responding.len() > ROWS_MAX {
        let message = format!("probing from {ROWS_MAX} of {} nodes; choose others with --node", responding.len());
        findings.push(Finding::skipped("traffic", message));
        responding.truncate(ROWS_MAX);
    } else if responding.is_empty() {
        findings.push(Finding::skipped("traffic", "no node can probe pod traffic and DNS"));
    }

    let (ready, failed): (Vec<_>, Vec<_>) =
        all.iter().partition(|node| node.ready && !unreachable.contains(&node.name));
    let ready: BTreeSet<&str> = ready.iter().map(|node| node.name.as_str()).collect();
    let left_out = Vec::from_iter(failed.iter().map(|node| node.name.as_str()));
    let (matrix, of_matrix) = matrix::measure(kube, &responding, &ready, &left_out).await;
    findings.extend(of_matrix);
    report.matrix = matrix;
    Ok(())
}

impl Report {
    fn text(&self, hardened: bool) -> String {
        let sections = [
            ("This machine", self.machine.text(|_| true)),
            ("The cluster", self.cluster.text(|_| true)),
            ("Hardening", if hardened { self.hardening.text(|_| true) } else { hardening::summary(&self.hardening) }),
            ("Pod traffic", self.matrix.text()),
            ("What if this machine dies?", self.node_loss.text()),
        ];
        let sections = sections.iter().filter(|(_, text)| !text.is_empty());
        let sections: Vec<String> = sections.map(|(title, text)| format!("{title}\n{}", text.trim_end())).collect();
        let counted = self.machine.0.iter().chain(&self.cluster.0).chain(self.hardening.0.iter().filter(|_| hardened));
        let count = |level: Level| counted.clone().filter(|it| it.status == level).count();
        let (failures, warnings) = (count(Level::Failed), count(Level::Warning));
        let rest = if self.unchecked.is_empty() { "" } else { " There may be more: see the skipped checks." };
        format!("{}\n\nFailures: {failures}. Warnings: {warnings}.{rest}", sections.join("\n\n"))
    }
}

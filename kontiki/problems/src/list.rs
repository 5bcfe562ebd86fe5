//! A problem, and the list of them.

use std::{future::Future, pin::Pin};

use anyhow::Result;
use apimachinery::text::printable;
use futures_util::future::BoxFuture;
use kontiki_access::api_access::ApiAccess;
use kontiki_preflight::{Finding, Level};
use serde::{Deserialize, Serialize};

/// So many problems are named in `status`, and for each check of `doctor`.
const NAMED_MAX: usize = 8;
/// How many names a message lists.
const NAMES_MAX: usize = 8;

/// Analyses the objects of a cluster.
pub type Finder = fn(ApiAccess) -> Pin<Box<dyn Future<Output = Result<Problems>>>>;

/// The same for a master, which reads its own replica.
pub type Analysis = fn(kube::Client, Scope) -> BoxFuture<'static, Result<Problems>>;

/// How much of a cluster is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Scope {
    /// The masters and the Node objects. This reads no pod, and sends no request to an agent.
    Machines,
    /// All that `kontiki why` checks.
    Everything,
}

/// What a problem is about, with the most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Topic {
    /// A check of the cluster itself fails, such as that of its masters, backups or clocks.
    Cluster,
    /// A node is not Ready, or cannot run pods.
    Node,
    /// A node's probes of the pod network keep failing.
    Network,
    /// A backup or a restore of a claim fails, or has found damage.
    VolumeBackup,
    /// A certificate is not issued or renewed by the ACME CA.
    Certificate,
    /// Anything else in a namespace.
    Workload,
}

impl Topic {
    /// Its check in `doctor`.
    fn check(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Node => "nodes",
            Self::Network => "traffic",
            Self::VolumeBackup => "volumes",
            Self::Certificate => "acme",
            Self::Workload => "workloads",
        }
    }
}

/// One thing that is broken.
#[derive(Clone, Debug, Serialize)]
pub struct Problem {
    /// What it is about.
    pub topic: Topic,
    /// The check of `doctor` that shows it.
    pub check: &'static str,
    /// What is at fault. Unlike the message, it stays the same while the problem lasts.
    #[serde(skip)]
    pub subject: String,
    /// Whether it only follows from the problem of another subject, such as a pod's lost node.
    #[serde(skip)]
    pub is_consequence: bool,
    /// The culprit and the symptom.
    pub message: String,
    /// The remedy.
    pub fix: String,
    /// The pairs of nodes between which it shows, or one node twice. It is left out if culprits explain them all.
    #[serde(skip)]
    pub paths: Vec<(String, String)>,
}

/// The result of an analysis. Nothing is broken only if both `items` and `unchecked` are empty.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Problems {
    /// What is broken.
    pub items: Vec<Problem>,
    /// The resources that the user may not list, so that there may be more problems.
    pub unreadable: Vec<String>,
    /// Everything that could not be looked at, each with the reason.
    pub unchecked: Vec<String>,
}

impl Problems {
    /// Adds a problem. Its message names the object.
    pub fn add(&mut self, topic: Topic, subject: String, message: String, fix: String) -> &mut Problem {
        let check = topic.check();
        self.items.push_mut(Problem { topic, check, subject, is_consequence: false, message, fix, paths: Vec::new() })
    }

    /// Adds the checks that have failed or were skipped. A warning is advice about something that works.
    pub(crate) fn with_checks(mut self, checks: &[Finding]) -> Self {
        for Finding { check, status, message, fix, subject } in checks.iter().cloned() {
            let fix = fix.unwrap_or_default();
            match status {
                Level::Failed => {
                    let subject = subject.unwrap_or_else(|| format!("cluster/{check}"));
                    self.add(Topic::Cluster, subject, message, fix).check = check;
                }
                Level::Skipped => self.unchecked.push(format!("{check}: {message}")),
                Level::Ok | Level::Warning => {}
            }
        }
        self.unchecked.extend(self.refusal());
        self.items.sort_by_key(|problem| problem.topic);
        self
    }

    /// Says what is `unreadable`, if anything is.
    pub fn refusal(&self) -> Option<String> {
        (!self.unreadable.is_empty()).then(|| format!("you may not list {}", self.unreadable.join(", ")))
    }

    /// The lines of `status`, unless nothing is broken.
    pub fn summary(&self) -> Option<String> {
        let count = self.items.len();
        let mut lines = Vec::from_iter((count > 0).then(|| format!("Problems: {count}. `kontiki why` explains them.")));
        lines.extend(self.items.iter().take(NAMED_MAX).map(|problem| format!("  {}", problem.message)));
        lines.extend(self.unchecked.iter().map(|what| format!("Not checked: {what}")));
        (!lines.is_empty()).then(|| lines.iter().map(|line| printable(line) + "\n").collect())
    }

    /// The objects' problems as checks of `doctor`. Kontiki's own work fails it, and a tenant's broken pod only warns. So do the
    /// nodes' reports of the network, which `doctor` probes again.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (topic, status, fine) in [
            (Topic::Cluster, Level::Failed, None),
            (Topic::Node, Level::Failed, None),
            (Topic::Network, Level::Warning, None),
            (Topic::VolumeBackup, Level::Failed, Some("no claim's backups or restores are failing")),
            (Topic::Certificate, Level::Failed, Some("no certificate is refused by the CA")),
            (Topic::Workload, Level::Warning, Some("no workload, claim, Service or route is broken")),
        ] {
            let check = topic.check();
            let finding = |message: String, fix: &str| Finding { status, ..Finding::failed(check, message, fix) };
            let own = Vec::from_iter(self.items.iter().filter(|problem| problem.topic == topic));
            findings.extend(own.iter().take(NAMED_MAX).map(|problem| finding(problem.message.clone(), &problem.fix)));
            if own.len() > NAMED_MAX {
                findings.push(finding(format!("and {} more", own.len() - NAMED_MAX), "see `kontiki why`"));
            }
            match (fine, self.refusal()) {
                (Some(_), Some(refusal)) => findings.push(Finding::skipped(check, refusal)),
                (Some(fine), None) if own.is_empty() => findings.push(Finding::ok(check, fine)),
                _ => {}
            }
        }
        findings
    }
}

/// The subject of a machine that is down, which its master and its Node share.
pub fn machine(name: &str) -> String {
    format!("machine/{name}")
}

/// The first names, and how many more there are.
pub fn listed(names: &[impl AsRef<str>]) -> String {
    let shown: Vec<&str> = names.iter().take(NAMES_MAX).map(AsRef::as_ref).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn levels(problems: &Problems) -> Vec<(&'static str, Level)> {
        problems.findings().iter().map(|finding| (finding.check, finding.status)).collect()
    }

    #[test]
    fn a_backup_or_a_certificate_fails_the_doctor_and_a_workload_warns() {
        let mut problems = Problems::default();
        assert_eq!(levels(&problems), [("volumes", Level::Ok), ("acme", Level::Ok), ("workloads", Level::Ok)]);
        assert_eq!(problems.summary(), None);
        for topic in [Topic::Workload, Topic::Certificate, Topic::VolumeBackup] {
            problems.add(topic, String::new(), "broken".to_owned(), "mend it".to_owned());
        }
        let expected = [("volumes", Level::Failed), ("acme", Level::Failed), ("workloads", Level::Warning)];
        assert_eq!(levels(&problems), expected);
    }

    #[test]
    fn what_could_not_be_read_is_not_called_fine() {
        let problems = Problems { unreadable: vec!["pods".to_owned()], ..Problems::default() };
        assert!(levels(&problems).iter().all(|(_, level)| *level == Level::Skipped));
        assert_eq!(problems.with_checks(&[]).summary().unwrap(), "Not checked: you may not list pods\n");
    }

    #[test]
    fn many_problems_are_counted_and_their_text_stays_text() {
        let mut problems = Problems::default();
        for _ in 0..20 {
            problems.add(Topic::Workload, String::new(), "a\n\x1b[2J".to_owned(), String::new());
        }
        problems.findings().last().unwrap().assert(Level::Warning, &["and 12 more"]);
        let summary = problems.summary().unwrap();
        assert!(summary.starts_with("Problems: 20.") && summary.lines().count() == 9 && !summary.contains('\x1b'));
    }

    #[test]
    fn a_long_list_is_cut() {
        assert_eq!(listed(&["a", "b"]), "a, b");
        assert_eq!(listed(&["n"; 11]), "n, n, n, n, n, n, n, n and 3 more");
    }
}

//! What is broken among the cluster's objects, as `kontiki status` and `kontiki doctor` show it.
//!
//! One analysis serves these two, `kontiki why` and the dashboard, so that they cannot disagree. It lives in `kontiki-inspect`,
//! which depends on this crate; the command line therefore passes it in as a [`Finder`].

use std::{future::Future, pin::Pin, time::Duration};

use anyhow::{Context as _, Result};
use kontiki_access::api_access::ApiAccess;
use kontiki_host::text::printable;
use kontiki_preflight::Finding;
use serde::Serialize;

use crate::connection::Connection;

/// So many problems are named in `status`, and for each check of `doctor`.
const NAMED_MAX: usize = 8;

/// Analyses a cluster.
pub type Finder = fn(ApiAccess) -> Pin<Box<dyn Future<Output = Result<Problems>>>>;

/// What a problem is about, with the most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Topic {
    /// The backups of a claim fail.
    VolumeBackup,
    /// A certificate is not issued or renewed by the ACME CA.
    Certificate,
    /// Anything else in a namespace.
    Workload,
}

#[derive(Debug, Serialize)]
struct Problem {
    topic: Topic,
    message: String,
    fix: String,
}

/// The result of an analysis.
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Problems {
    items: Vec<Problem>,
    /// The resources that the user may not list, so that there may be more problems.
    pub unreadable: Vec<String>,
}

impl Problems {
    /// Adds a problem. Its message names the object.
    pub fn add(&mut self, topic: Topic, message: String, fix: String) {
        self.items.push(Problem { topic, message, fix });
    }

    pub(crate) async fn find(finder: Finder, connection: &Connection, limit: Duration) -> Result<Self> {
        let found = tokio::time::timeout(limit, finder(connection.api()?)).await;
        let mut found = found.with_context(|| format!("the analysis takes more than {} s", limit.as_secs()))??;
        found.items.sort_by_key(|problem| problem.topic);
        Ok(found)
    }

    /// The lines of `status`, if there is a problem.
    pub(crate) fn summary(&self) -> Option<String> {
        let count = Some(self.items.len()).filter(|count| *count > 0)?;
        let named = self.items.iter().take(NAMED_MAX).map(|problem| format!("\n  {}", printable(&problem.message)));
        Some(format!("Problems: {count}. `kontiki why` explains them.{}\n", String::from_iter(named)))
    }

    /// The checks of `doctor`. Backups and certificates are Kontiki's own work, so they fail it. A tenant's broken pod only warns.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (topic, check, fine) in [
            (Topic::VolumeBackup, "volumes", "no claim's backups are failing"),
            (Topic::Certificate, "acme", "no certificate is refused by the CA"),
            (Topic::Workload, "workloads", "no workload, claim, Service or route is broken"),
        ] {
            let finding = |message: String, fix: &str| match topic {
                Topic::Workload => Finding::warning(check, message, fix),
                Topic::VolumeBackup | Topic::Certificate => Finding::failed(check, message, fix),
            };
            let own = Vec::from_iter(self.items.iter().filter(|problem| problem.topic == topic));
            findings.extend(own.iter().take(NAMED_MAX).map(|problem| finding(problem.message.clone(), &problem.fix)));
            match own.len() {
                0 if self.unreadable.is_empty() => findings.push(Finding::ok(check, fine)),
                0 => findings.push(Finding::skipped(check, format!("you may not list {}", self.unreadable.join(", ")))),
                1..=NAMED_MAX => {}
                count => findings.push(finding(format!("and {} more", count - NAMED_MAX), "see `kontiki why`")),
            }
        }
        findings
    }
}

#[cfg(test)]
mod tests {
    use kontiki_preflight::Level;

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
            problems.add(topic, "broken".to_owned(), "mend it".to_owned());
        }
        let expected = [("volumes", Level::Failed), ("acme", Level::Failed), ("workloads", Level::Warning)];
        assert_eq!(levels(&problems), expected);
    }

    #[test]
    fn what_could_not_be_read_is_not_called_fine() {
        let problems = Problems { unreadable: vec!["pods".to_owned()], ..Problems::default() };
        assert!(levels(&problems).iter().all(|(_, level)| *level == Level::Skipped));
    }

    #[test]
    fn many_problems_are_counted_and_their_text_stays_text() {
        let mut problems = Problems::default();
        (0..20).for_each(|_| problems.add(Topic::Workload, "a\n\x1b[2J".to_owned(), String::new()));
        problems.findings().last().unwrap().assert(Level::Warning, &["and 12 more"]);
        let summary = problems.summary().unwrap();
        assert!(summary.starts_with("Problems: 20.") && summary.lines().count() == 9 && !summary.contains('\x1b'));
    }
}

//! The one verdict on the latest upgrade, which `kontiki upgrade`, `status`, `doctor`, the metrics and the ClusterStatus all show.

use std::fmt;

use apimachinery::text::printable;
use kontiki_access::store_report::MemberReport;
use semver::Version;

use crate::{
    plan::{Phase, Plan},
    protocol::Description,
};

/// Whether an upgrade needs anything more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// No upgrade is open.
    Closed,
    /// An upgrade or a rollback is under way, or on trial.
    Open,
    /// All masters know a higher feature level than the cluster has, and nothing will raise it by itself.
    Uncommitted,
    /// Nothing happens until the administrator's next command.
    Stopped,
}

/// The state of the latest upgrade. As text, it has one line for the message and one for the fix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// Whether it needs anything more.
    pub verdict: Verdict,
    /// The state, as one word in CamelCase.
    pub reason: &'static str,
    /// The state for people.
    pub message: String,
    /// What the administrator has to do, if anything.
    pub fix: Option<&'static str>,
}

impl Summary {
    /// `level` is the cluster's feature level. Without `masters`, an upgrade by hand goes unnoticed.
    pub fn of(plan: Option<&Plan>, level: u32, masters: &[MemberReport]) -> Self {
        let phase = plan.map(|plan| plan.phase);
        if let Some(why) = plan.and_then(|plan| plan.stopped.as_deref()) {
            let (what, fix) = match phase {
                Some(Phase::RollingBack) => ("rollback", "Fix that, and repeat `kontiki upgrade --rollback`."),
                Some(Phase::Committing) => ("commit", "Fix that, and repeat `kontiki upgrade --commit`."),
                _ => (
                    "upgrade",
                    "Resume it with `kontiki upgrade PACKAGE`, or go back with `kontiki upgrade --rollback`.",
                ),
            };
            let message = format!("the {what} has stopped: {}", printable(why));
            return Self { verdict: Verdict::Stopped, reason: "Stopped", message, fix: Some(fix) };
        }
        let is_open = phase.is_some_and(Phase::is_open);
        if let Some(known) = level_known_to(masters).filter(|known| !is_open && *known > level) {
            let message = format!("the cluster is at feature level {level}, although all masters know level {known}");
            let fix = Some("Run `kontiki upgrade --commit` once you no longer want to go back to an earlier version.");
            return Self { verdict: Verdict::Uncommitted, reason: "Uncommitted", message, fix };
        }
        let trial_end = plan.and_then(|plan| plan.commit_at).map(|at| format!("the trial ends at {at:.0} or "));
        let (reason, message) = match phase {
            None => ("None", format!("`kontiki upgrade` has not upgraded this cluster. Its feature level is {level}.")),
            Some(Phase::Upgrading) => ("Upgrading", "The upgrade is in progress.".to_owned()),
            Some(Phase::Trial) => {
                let end = trial_end.unwrap_or_default() + "`kontiki upgrade --commit` makes it final";
                ("Trial", format!("The cluster is upgraded. `kontiki upgrade --rollback` takes it back, until {end}."))
            }
            Some(Phase::Committing) => ("Committing", "The upgrade is being committed.".to_owned()),
            Some(Phase::Committed) => {
                ("Committed", format!("The upgrade is committed. The cluster's feature level is {level}."))
            }
            Some(Phase::RollingBack) => ("RollingBack", "The rollback is in progress.".to_owned()),
            Some(Phase::RolledBack) => {
                ("RolledBack", "The upgrade is rolled back. Any node that is down goes back to its former binary when it starts again.".to_owned())
            }
        };
        Self { verdict: if is_open { Verdict::Open } else { Verdict::Closed }, reason, message, fix: None }
    }

    /// The text in one line.
    pub fn line(&self) -> String {
        self.to_string().replace('\n', ". ")
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.fix.map_or(Ok(()), |fix| write!(f, "\n{fix}"))
    }
}

/// This program's feature level, if no master is older than this program.
fn level_known_to(masters: &[MemberReport]) -> Option<u32> {
    let own = Description::own();
    let versions = masters.iter().map(|master| Version::parse(master.version.as_deref()?).ok());
    // A master whose version is not known sorts first.
    (versions.min()?? >= Version::parse(&own.version).ok()?).then_some(own.feature_level)
}

#[cfg(test)]
mod tests {
    use store::command::FEATURE_LEVEL;

    use super::*;
    use crate::{
        plan::{Facts, decide},
        protocol::Request,
    };

    fn masters(versions: &[Option<&str>]) -> Vec<MemberReport> {
        let master = |version: &Option<&str>| MemberReport { version: version.map(Into::into), ..Default::default() };
        versions.iter().map(master).collect()
    }

    #[test]
    fn an_upgrade_by_hand_is_noticed_once_every_master_has_it() {
        let own = Description::own().version;
        let verdict = |level, other| Summary::of(None, level, &masters(&[Some(&own), other])).verdict;
        assert_eq!(verdict(1, Some("99.0.0")), Verdict::Uncommitted);
        assert_eq!(verdict(FEATURE_LEVEL, Some("99.0.0")), Verdict::Closed);
        assert_eq!([verdict(1, Some("0.2.0")), verdict(1, None)], [Verdict::Closed; 2]);
        assert_eq!(Summary::of(None, 1, &[]).verdict, Verdict::Closed);
    }

    #[test]
    fn an_open_plan_needs_the_administrator_only_when_it_has_stopped() {
        let mut plan = decide(Request::Commit, None, &Facts::default(), 1).unwrap();
        let newer = masters(&[Some("99.0.0")]);
        assert_eq!(Summary::of(Some(&plan), 1, &newer).verdict, Verdict::Open);
        plan.stopped = Some("m1 is gone".to_owned());
        let stopped = Summary::of(Some(&plan), 1, &newer);
        assert_eq!(stopped.verdict, Verdict::Stopped);
        assert_eq!(
            stopped.line(),
            "the commit has stopped: m1 is gone. Fix that, and repeat `kontiki upgrade --commit`."
        );
    }
}

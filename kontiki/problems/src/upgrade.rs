//! The checks of the latest upgrade and the latest rollout.

use kontiki_access::store_report::StoreReport;
use kontiki_preflight::Finding;
use kontiki_upgrade::{
    plan::Status,
    protocol::PATH,
    rollout,
    summary::{Summary, Verdict},
};

use crate::nodes::{get, refusal};

const NAME: &str = "upgrade";

pub(super) async fn check(kube: &kube::Client, store: &StoreReport) -> (Option<Summary>, Finding) {
    match get::<Status>(kube, PATH.to_owned()).await {
        Ok(status) => {
            let summary = Summary::of(status.plan.as_ref(), status.feature_level, &store.members);
            (Some(summary.clone()), judge(summary))
        }
        Err(error) => (None, Finding::skipped(NAME, refusal(&error).1)),
    }
}

/// A rollout that has stopped, or masters with different settings. The other checks report masters that do not respond.
pub(super) async fn check_rollout(kube: &kube::Client) -> Option<Finding> {
    let status: rollout::Status = get(kube, rollout::PATH.to_owned()).await.ok()?;
    if status.has_drifted {
        let fix = "give them the same flags; `kontiki config diff` lists the differences";
        return Some(Finding::failed("settings", "the masters have different settings".to_owned(), fix));
    }
    let stopped = status.rollout.filter(|plan| plan.phase == rollout::Phase::Stopped)?;
    let message = apimachinery::text::printable(&format!("the {} has stopped: {}", stopped.action, stopped.failure?));
    let command = if stopped.action == rollout::Action::Reboot { "reboot" } else { "restart" };
    Some(Finding::failed("rollout", message, format!("`kontiki {command} --status` says how to go on")))
}

pub(super) fn judge(Summary { verdict, message, fix, .. }: Summary) -> Finding {
    match fix {
        Some(fix) if verdict == Verdict::Stopped => Finding::failed(NAME, message, fix),
        Some(fix) => Finding::warning(NAME, message, fix),
        None => Finding::ok(NAME, message),
    }
}

#[cfg(test)]
mod tests {
    use kontiki_access::store_report::MemberReport;
    use kontiki_preflight::Level;
    use kontiki_upgrade::{
        plan::{Facts, decide},
        protocol::Request,
    };

    use super::*;

    #[test]
    fn a_stopped_upgrade_fails_and_one_that_was_never_committed_warns() {
        let masters = [MemberReport { version: Some("99.0.0".into()), ..MemberReport::default() }];
        judge(Summary::of(None, 1, &masters)).assert(Level::Warning, &["at feature level 1"]);
        let mut plan = decide(Request::Commit, None, &Facts::default(), 1).unwrap();
        judge(Summary::of(Some(&plan), 1, &masters)).assert(Level::Ok, &["being committed"]);
        plan.stopped = Some("m1 is gone".to_owned());
        judge(Summary::of(Some(&plan), 1, &masters)).assert(Level::Failed, &["m1 is gone"]);
    }
}

//! Changes of the shared settings, by `kontiki config` or by a master's own flags, and the overview of them.

use anyhow::{Result, anyhow, bail, ensure};
use kontiki_access::backup_record::KEY_EXPORTED;
use kontiki_upgrade::{
    launcher::is_test_run,
    protocol::Service,
    rollout::{Action, Report, Rollout},
    settings::{Overview, Scope, Values, changed},
};
use store::Proposal;

use super::{IDLE_PAUSE, Upgrades, rollout::UNASKED_PAUSE_SECONDS};
use crate::last_error::LastError;

/// Who changes the settings.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Author {
    Administrator,
    /// This master, which already runs with the change. So that is stored even if it cannot be rolled out now.
    OwnFlags,
}

impl Upgrades {
    /// Hands the edits of this master's flags and files to the cluster, once they have proved to work here.
    pub(super) async fn keep_sharing_edits(&self) {
        let mut last_error = LastError::default();
        // A binary in its test run may yet be given up.
        while !is_test_run() {
            if self.service.api.is_ready() {
                last_error.log(self.share_edits().await, "the other masters do not get this master's settings");
            }
            store::polls::wait(IDLE_PAUSE).await;
        }
    }

    async fn share_edits(&self) -> Result<()> {
        let edits = self.service.shared.own_edits().await?;
        if edits.is_empty() { Ok(()) } else { self.change_settings(&edits, Author::OwnFlags).await? }
    }

    /// Fails if this master's settings differ from those of a master that the open upgrade has reached.
    pub(super) fn check_drift(&self) -> Result<()> {
        let facts = self.services(self.plan()?.map_or(0, |plan| plan.id))?;
        let upgraded = facts.services.iter().filter(|(_, report)| report.as_ref().is_some_and(|it| it.has_switched));
        let upgraded = Vec::from_iter(upgraded.map(|(service, _)| service));
        let drift = self.service.shared.drift(|name| upgraded.contains(&&Service::Master(name.to_owned())))?;
        for difference in &drift {
            tracing::error!(difference, "the masters must share their settings");
        }
        ensure!(
            drift.is_empty(),
            "give all masters the same settings, and restart those that change: {}",
            drift.join("; ")
        );
        Ok(())
    }

    /// Stores the change, and starts its rollout. The inner error is a refusal, which another master would give too.
    pub(super) async fn change_settings(&self, changes: &Values, author: Author) -> Result<Result<()>> {
        let shared = &self.service.shared;
        loop {
            self.store().read_index().await?;
            let Some((read, stored)) = shared.stored()? else {
                return Ok(shared
                    .check_adoption()
                    .and(Err(anyhow!("the cluster is adopting its masters' settings: try again"))));
            };
            let (row, current) = self.rollout()?.unzip();
            let values = changed(&stored.values, changes);
            if author == Author::Administrator {
                shared.forget_refusal();
                let problems = self.problems(false).await?;
                if let Err(refusal) = self.check_may_change(current.as_ref(), problems.first().map(|(_, why)| why)) {
                    return Ok(Err(refusal));
                }
                if needs_recovery_key(changes, &values) && self.store().view().get(KEY_EXPORTED.as_bytes()).is_none() {
                    return Ok(Err(anyhow!(
                        "no backup at backup-to opens without the recovery key, and nobody has that yet: run \
                         `kontiki backup key > recovery.key`, and keep that file outside the cluster"
                    )));
                }
            }
            if let Err(refusal) = shared.check(&values) {
                return Ok(Err(refusal));
            }

            // A change that follows an unfinished one joins its rollout, and both are taken back together.
            let open = current.filter(Rollout::is_open);
            let previous =
                if open.as_ref().is_some_and(|plan| plan.can_take_back) { stored.previous } else { stored.values };
            let mut plan = open.unwrap_or_else(|| self.new_rollout(Action::Configure));
            let is_change = previous != values;
            let txn = shared.replace(Some(&read), values.clone(), previous)?;

            let is_stored = if plan.action == Action::Configure {
                plan.can_take_back = is_change;
                plan.failure = None;
                plan.pause_seconds = if author == Author::OwnFlags { UNASKED_PAUSE_SECONDS } else { 0 };
                self.store_rollout(&plan, row.as_ref(), txn).await?
            } else {
                self.store().txn(txn, Proposal::default()).await?.succeeded
            };
            if is_stored {
                let keys = Vec::from_iter(changes.keys().map(String::as_str)).join(", ");
                tracing::info!(keys, by_own_flags = author == Author::OwnFlags, "changed the cluster's settings");
                shared.keeper.follow(&Scope::Masters.select(values));
                return Ok(Ok(()));
            }
        }
    }

    fn check_may_change(&self, current: Option<&Rollout>, problem: Option<&String>) -> Result<()> {
        self.check_no_upgrade()?;
        if let Some(other) = current.filter(|plan| plan.is_open() && plan.action != Action::Configure) {
            bail!("a {0} is open: wait for its end, or run `kontiki {0} --cancel`", other.action);
        }
        problem.map_or(Ok(()), |problem| Err(anyhow!("{problem}: repair or remove it first")))
    }

    /// The settings, with the credentials of the key `revealed`, and how the services depart from them.
    pub(super) async fn overview(&self, revealed: Option<&str>) -> Result<Overview> {
        self.store().read_index().await?;
        let shared = &self.service.shared;
        let wanted = shared.wanted()?;

        let mut differences = Vec::new();
        if wanted.revision == 0 {
            differences.extend(shared.check_adoption().err().map(|why| why.to_string()));
        } else {
            for (service, report) in self.reports(Action::Configure)?.services {
                let found = report.map_or_default(|report| departures(&report, wanted.revision));
                differences.extend(found.into_iter().map(|departure| format!("{service} {departure}")));
            }
        }
        Ok(Overview {
            settings: wanted.values.iter().map(|(key, setting)| (key.clone(), setting.describe(key))).collect(),
            differences,
            revealed: revealed.and_then(|key| wanted.values.get(key).cloned()),
        })
    }
}

/// Whether these changes, which result in `values`, send backups away that only the cluster's recovery key opens.
fn needs_recovery_key(changes: &Values, values: &Values) -> bool {
    let concerns_backups = changes.contains_key("backup-to") || changes.contains_key("backup-recipient");
    let is_remote = values.get("backup-to").is_some_and(|setting| setting.words.concat() != "off");
    concerns_backups && is_remote && !values.contains_key("backup-recipient")
}

fn departures(report: &Report, revision: i64) -> Vec<String> {
    let is_behind = report.revision != revision || report.is_outdated;
    let mut found = Vec::from_iter(is_behind.then(|| "has not applied the last change".to_owned()));
    found.extend(report.edited.iter().map(|key| format!("uses its own --{key}")));
    found.extend(report.overridden.iter().map(|key| format!("has an outdated --{key}, which it ignores: remove it")));
    found
}

#[cfg(test)]
mod tests {
    use kontiki_upgrade::settings::Setting;

    use super::*;

    #[test]
    fn remote_backups_need_the_recovery_key_or_a_recipient() {
        let one = |key: &str, word: &str| Values::from([(key.to_owned(), Setting::of_words(vec![word.to_owned()]))]);
        let remote = one("backup-to", "/mnt/backups");
        assert!(needs_recovery_key(&remote, &remote));
        assert!(!needs_recovery_key(&remote, &changed(&remote, &one("backup-recipient", "age1"))));
        assert!(!needs_recovery_key(&one("backup-keep", "3"), &remote));

        let off = one("backup-to", "off");
        assert!(!needs_recovery_key(&off, &off));
    }
}

//! The pure rules by which lists of problems become alerts that begin and end.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Result, ensure};
use apimachinery::text::printable;
use jiff::Timestamp;
use kontiki_problems::list::{Problem, Problems, Scope, Topic};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

const FORMAT: u32 = 41;
/// The most subjects of one scope that get an alert of their own. The rest share one.
const ALERTS_MAX: usize = 50;
/// The most problems that one alert describes.
const PARTS_MAX: usize = 3;
const CHARACTERS_MAX: usize = 1000;

/// How long a problem must be present before its alert begins, and absent before it ends.
fn hold(scope: Scope) -> Duration {
    match scope {
        Scope::Machines => Duration::from_secs(20),
        Scope::Everything => Duration::from_secs(120),
    }
}

/// The problems of one subject, as they were when the alert began.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Alert {
    pub(super) name: String,
    pub(super) subject: String,
    pub(super) check: String,
    pub(super) severity: String,
    pub(super) summary: String,
    pub(super) fix: String,
    pub(super) starts_at: Timestamp,
    pub(super) ends_at: Option<Timestamp>,
    /// Only the checks of this scope can end it.
    scope: Scope,
    /// Whether the receiver knows its present state.
    is_posted: bool,
}

impl Alert {
    /// An alert that is about no problem.
    pub(super) fn signal(name: &str, summary: &str, starts_at: Timestamp) -> Self {
        Self {
            name: name.to_owned(),
            subject: "cluster".to_owned(),
            check: "alerts".to_owned(),
            severity: "none".to_owned(),
            summary: summary.to_owned(),
            fix: "Nothing needs to be done.".to_owned(),
            starts_at,
            ends_at: None,
            scope: Scope::Machines,
            is_posted: false,
        }
    }

    /// `problems` has the most severe first, and is not empty.
    fn of(subject: &str, scope: Scope, problems: &[&Problem], starts_at: Timestamp) -> Self {
        let joined = |part: fn(&Problem) -> &str| -> String {
            let mut parts = Vec::from_iter(problems.iter().take(PARTS_MAX).map(|problem| printable(part(problem))));
            parts.dedup();
            parts.join("; ").chars().take(CHARACTERS_MAX).collect()
        };
        let mut summary = joined(|problem| &problem.message);
        if problems.len() > PARTS_MAX {
            summary += &format!("; and {} more, which `kontiki why` lists", problems.len() - PARTS_MAX);
        }

        let is_critical = matches!(problems[0].topic, Topic::Cluster | Topic::Node | Topic::VolumeBackup);
        Self {
            subject: subject.to_owned(),
            check: problems[0].check.to_owned(),
            severity: if is_critical { "critical" } else { "warning" }.to_owned(),
            fix: joined(|problem| &problem.fix),
            scope,
            ..Self::signal("KontikiProblem", &summary, starts_at)
        }
    }
}

/// The content of the leader's row, and of a master's file.
#[derive(Serialize, Deserialize)]
struct Record {
    format: u32,
    alerts: Vec<Alert>,
}

/// The alerts that fire, or whose end is not posted yet.
#[derive(Default)]
pub(super) struct Ledger {
    /// The keys are their subjects.
    alerts: BTreeMap<String, Alert>,
    /// Since when every check of a scope has contradicted the state of a subject's alert.
    changing: BTreeMap<Scope, BTreeMap<String, Instant>>,
}

impl Ledger {
    pub(super) fn decode(json: &[u8]) -> Result<Self> {
        let Record { format, alerts } = serde_json::from_slice(json)?;
        ensure!(format == FORMAT, "it has format {format}, and this kontiki knows {FORMAT}");
        let alerts = alerts.into_iter().map(|alert| (alert.subject.clone(), alert)).collect();
        Ok(Self { alerts, ..Self::default() })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let record = Record { format: FORMAT, alerts: self.alerts.values().cloned().collect() };
        serde_json::json!(record).to_string().into_bytes()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.alerts.is_empty() && self.changing.values().all(BTreeMap::is_empty)
    }

    fn fires(&self, subject: &str) -> bool {
        self.alerts.get(subject).is_some_and(|alert| alert.ends_at.is_none())
    }

    /// Takes the result of a check at `now`, when the wall clock showed `time`.
    pub(super) fn observe(&mut self, scope: Scope, found: &Problems, now: Instant, time: Timestamp) {
        let present = self.by_subject(scope, found);
        // The narrower check runs more often, so it adopts the alerts that both see.
        for alert in self.alerts.values_mut().filter(|alert| present.contains_key(&*alert.subject)) {
            alert.scope = alert.scope.min(scope);
        }

        let beginning = present.keys().filter(|subject| !self.fires(subject)).map(|subject| (*subject).to_owned());
        let is_over = |alert: &&Alert| {
            let is_absent = found.unchecked.is_empty() && !present.contains_key(&*alert.subject);
            alert.scope == scope && alert.ends_at.is_none() && is_absent
        };
        let ending = self.alerts.values().filter(is_over).map(|alert| alert.subject.clone());
        let contradicted = Vec::from_iter(beginning.chain(ending));

        let changing = self.changing.entry(scope).or_default();
        let previous = std::mem::take(changing);
        for subject in contradicted {
            let since = previous.get(&subject).copied().unwrap_or(now);
            let changed_at = time.checked_sub(now - since).unwrap_or(time);
            if now - since < hold(scope) {
                changing.insert(subject, since);
            } else if let Some(problems) = present.get(&*subject) {
                let alert = Alert::of(&subject, scope, problems, changed_at);
                self.alerts.insert(subject, alert);
            } else if let Some(alert) = self.alerts.get_mut(&subject) {
                alert.ends_at = Some(changed_at.max(alert.starts_at));
                alert.is_posted = false;
            }
        }
    }

    /// A consequence begins no alert, but keeps one firing.
    fn by_subject<'a>(&self, scope: Scope, found: &'a Problems) -> BTreeMap<&'a str, Vec<&'a Problem>> {
        let rest = if scope == Scope::Machines { "further machines" } else { "further problems" };
        let mut room = ALERTS_MAX.saturating_sub(self.alerts.values().filter(|alert| alert.scope == scope).count());
        let mut present = BTreeMap::<&str, Vec<&Problem>>::new();
        for problem in found.items.iter().filter(|it| !it.is_consequence || self.fires(&it.subject)) {
            let mut subject = problem.subject.as_str();
            if !self.alerts.contains_key(subject) && !present.contains_key(subject) {
                match room {
                    0 => subject = rest,
                    _ => room -= 1,
                }
            }
            present.entry(subject).or_default().push(problem);
        }
        present
    }

    pub(super) fn unposted(&self) -> Vec<Alert> {
        self.alerts.values().filter(|alert| !alert.is_posted).cloned().collect()
    }

    pub(super) fn discard_unposted_beginnings(&mut self) {
        self.alerts.retain(|_, alert| alert.is_posted || alert.ends_at.is_some());
        self.changing.clear();
    }

    /// Records a delivery, unless the alert has begun or ended again meanwhile.
    pub(super) fn note_posted(&mut self, posted: &Alert) {
        let is_same = |alert: &&mut Alert| alert.starts_at == posted.starts_at && alert.ends_at == posted.ends_at;
        if let Some(alert) = self.alerts.get_mut(&posted.subject).filter(is_same) {
            alert.is_posted = true;
        }
        self.alerts.retain(|_, alert| !alert.is_posted || alert.ends_at.is_none());
    }
}

#[cfg(test)]
mod tests;

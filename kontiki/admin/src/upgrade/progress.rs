//! What `kontiki upgrade` prints while the cluster follows its plan, and afterwards.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context as _, Result, bail};
use apimachinery::text::printable;
use jiff::Timestamp;
use kontiki_access::{connection::is_denied, output::cell};
use kontiki_host::text::align;
use kontiki_upgrade::{
    plan::{Phase, ServiceState, Status},
    summary::Summary,
};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::masters::Masters;

const PAUSE: Duration = Duration::from_millis(250);
/// Added to the plan's timeouts: a single master does not respond while it restarts.
const SILENCE_MARGIN: Duration = Duration::from_secs(60);

/// Prints each change of a service, until the plan waits for the administrator or the clock.
pub(super) async fn follow(masters: &Masters, say: &mut dyn FnMut(&str)) -> Result<()> {
    let (began, mut shown) = (Instant::now(), BTreeMap::new());
    let mut deadline = began + SILENCE_MARGIN;
    loop {
        match masters.status().await {
            Err(error) if is_denied(&error) || Instant::now() > deadline => {
                return Err(error.context("cannot follow the upgrade any longer: see `kontiki upgrade --status`"));
            }
            Err(_) => {}
            Ok(status) => {
                let plan = status.plan.as_ref().context("the plan of the upgrade is gone: repeat the command")?;
                deadline =
                    Instant::now() + Duration::from_secs(plan.settings.timeout_seconds.into()) * 2 + SILENCE_MARGIN;
                for [service, version, state] in &status.services {
                    let before = shown.insert(service.clone(), state.clone());
                    if is_news(plan.phase, before.as_deref(), state) {
                        let seconds = began.elapsed().as_secs();
                        let is_restarting = ServiceState::named(state) == Some(ServiceState::Restarting);
                        let version = if is_restarting { String::new() } else { format!(" (runs {version})") };
                        say(&printable(&format!("{seconds:>4} s  {service}: {state}{version}")));
                    }
                }
                let summary = Summary::of(Some(plan), status.feature_level, &[]).to_string();
                if plan.stopped.is_some() {
                    bail!(summary);
                }
                if !plan.is_moving() {
                    say(&summary);
                    return Ok(());
                }
            }
        }
        sleep(PAUSE).await;
    }
}

fn is_news(phase: Phase, before: Option<&str>, state: &str) -> bool {
    let is_quiet = match ServiceState::named(state) {
        _ if matches!(phase, Phase::Committing | Phase::Committed) => true,
        Some(ServiceState::Silent | ServiceState::Waiting) => true,
        Some(ServiceState::Upgraded) => matches!(phase, Phase::RollingBack | Phase::RolledBack),
        _ => false,
    };
    !is_quiet && before != Some(state)
}

/// The output of `--status`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Report<'a> {
    /// `None` before the first upgrade.
    phase: Option<Phase>,
    stopped: Option<&'a str>,
    commit_at: Option<Timestamp>,
    feature_level: u32,
    summary: String,
    items: Vec<ServiceRow<'a>>,
}

#[derive(Serialize)]
struct ServiceRow<'a> {
    service: String,
    version: Option<&'a str>,
    state: &'a str,
}

impl<'a> Report<'a> {
    pub(super) fn of(status: &'a Status) -> Self {
        let (plan, level) = (status.plan.as_ref(), status.feature_level);
        let services = status.services.iter().filter(|_| plan.is_some()).map(|[service, version, state]| ServiceRow {
            service: service.clone(),
            version: Some(version),
            state,
        });
        let skipped = plan.into_iter().flat_map(|plan| &plan.settings.skipped);
        let skipped =
            skipped.map(|name| ServiceRow { service: format!("node {name}"), version: None, state: "skipped" });
        Self {
            phase: plan.map(|plan| plan.phase),
            stopped: plan.and_then(|plan| plan.stopped.as_deref()),
            commit_at: plan.and_then(|plan| plan.commit_at),
            feature_level: level,
            summary: Summary::of(plan, level, &[]).to_string(),
            items: services.chain(skipped).collect(),
        }
    }
}

pub(super) fn table(report: &Report<'_>) -> String {
    if report.phase.is_none() {
        return report.summary.clone();
    }
    let mut rows = vec![["SERVICE", "VERSION", "STATE"].map(str::to_owned).to_vec()];
    rows.extend(report.items.iter().map(|row| vec![row.service.clone(), cell(row.version), row.state.to_owned()]));
    format!("{}\n{}", align(&rows), report.summary)
}

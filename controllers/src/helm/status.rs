//! A chart's conditions and Events. `JobCreated` and `Failed` are those of k3s; `Ready` is for `kubectl wait`.

use std::time::Duration;

use apimachinery::view::core::v1::{ContainerStateTerminated, Pod};
use apimachinery::view::meta::v1::Condition;
use apimachinery::view::{List, View as _};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::parts::Parts;
use super::run::{Operation, Run};
use super::{CHARTS, CONFIGS, Chart};
use crate::framework::Context;
use crate::framework::caches::resources::PODS;
use crate::framework::caches::{Cached, Caches};
use crate::framework::plan::{Action, Plan, PlannedRequest, normal};
use crate::meta::reference_as;
use crate::shared::refusals;

pub(super) const REFUSED: &str = "Refused";
/// The chart has used up `backOffLimit`.
pub(super) const JOB_FAILED: &str = "JobFailed";
/// Another attempt follows.
pub(super) const HELM_FAILED: &str = "HelmFailed";
const MESSAGE_CHARACTERS_MAX: usize = 800;
/// A HelmChartConfig is usually applied just before its chart.
const CHART_WAIT: Duration = Duration::from_secs(30);
const RIGHTS_HINT: &str = "Here Helm has only the role edit. For more, move the HelmChart to kube-system, or add its \
                           namespace to the masters' --helm-admin-namespaces";

apimachinery::view! {
    /// The status of a HelmChart.
    struct ChartStatus, ChartStatusMut {
        "jobName" job_name: Option<&'a str>,
        "conditions" conditions: List<'a, Condition<'a>>,
    }
}

pub(super) enum State {
    Running,
    Installed,
    /// With the reason and the message.
    Failed(&'static str, String),
}

/// Plans writes that the chart's Job needs. Returns the chart's state if they are refused; any other state waits for them.
pub(super) fn attempt(context: &Context<'_>, plan: &mut Plan, writes: Plan) -> Option<State> {
    let refusal = refusals::attempt(context, plan, writes)?;
    Some(State::Failed("FailedCreate", shorten(&refusal.message)))
}

fn shorten(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    line.chars().take(MESSAGE_CHARACTERS_MAX).collect()
}

/// Helm's error, from the end of its output.
fn helm_message(terminated: ContainerStateTerminated<'_>, is_admin: bool) -> String {
    let output = terminated.message();
    let error = output.strip_prefix("Error: ").or_else(|| Some(output.split_once("\nError: ")?.1)).unwrap_or(output);
    let message = shorten(error);
    if message.is_empty() {
        let reason = if terminated.reason().is_empty() { "Error" } else { terminated.reason() };
        format!("Helm ended with code {} ({reason})", terminated.exit_code())
    } else if !is_admin && error.contains("is forbidden: ") && error.contains("system:serviceaccount:") {
        format!("{message}. {RIGHTS_HINT}")
    } else {
        message
    }
}

fn condition<'a>(chart: &'a Chart, kind: &str) -> Option<Condition<'a>> {
    ChartStatus::of(&chart.status).conditions().iter().find(|condition| condition.type_() == kind)
}

/// The reason and the message of the Job's last failure.
pub(super) fn failure(
    caches: &Caches,
    chart: &Chart,
    parts: &Parts<'_>,
    run: &Run,
    job: &Cached,
) -> Option<(&'static str, String)> {
    for pod in caches.of(&PODS).owned_by(&job.object.header().uid) {
        let pod: Value = pod.decode().unwrap_or_default();
        let mut containers = Pod::of(&pod).status().container_statuses().iter();
        let Some(helm) = containers.find(|container| container.name() == "helm") else { continue };
        let waits_for = helm.state().waiting().reason();
        if matches!(waits_for, "ErrImagePull" | "ImagePullBackOff" | "InvalidImageName") {
            let fix = "import it, or name another in spec.jobImage or the masters' --helm-job-image";
            return Some(("ImagePull", format!("the image {} cannot be pulled: {fix}", parts.image(run))));
        }
        let ends = [helm.state().terminated(), helm.last_state().terminated()];
        if let Some(end) = ends.into_iter().find(|end| end.exit_code() != 0) {
            return Some((HELM_FAILED, helm_message(end, parts.is_admin())));
        }
    }
    Some((HELM_FAILED, known_failure(chart)?))
}

/// Helm's message in the chart's status, which outlives the pod.
pub(super) fn known_failure(chart: &Chart) -> Option<String> {
    let known = condition(chart, "Failed").filter(|it| it.reason() == HELM_FAILED || it.reason() == JOB_FAILED)?;
    (!known.message().is_empty()).then(|| known.message().to_owned())
}

/// Plans the status, which needs the steps before it, and an Event if it says something new.
pub(super) fn report(plan: &mut Plan, chart: &Chart, parts: &Parts<'_>, state: &State) {
    let operation = if chart.is_deleted() { Operation::Delete } else { Operation::Install };
    let (_, job) = parts.job_place(operation);
    let (reason, message) = match state {
        State::Running if chart.is_deleted() => ("Uninstalling", format!("Helm runs in the Job {}", job.name)),
        State::Running => ("Installing", format!("Helm runs in the Job {}", job.name)),
        State::Installed => ("Installed", "Helm has installed the release".to_owned()),
        State::Failed(reason, message) => (*reason, message.clone()),
    };
    let (has_job, has_failed) = (parts.job(operation).is_some(), matches!(state, State::Failed(..)));
    let make = |kind: &str, holds: bool, is_explained: bool| {
        let status = if holds { "True" } else { "False" };
        let mut made = json!({"type": kind, "status": status, "observedGeneration": chart.metadata.generation});
        if is_explained {
            Condition::edit(&mut made).reason().set(reason);
            Condition::edit(&mut made).message().set(message.as_str());
        }
        made
    };
    let ready = make("Ready", matches!(state, State::Installed), true);
    let says_the_same = |new: &Value| {
        let new = Condition::of(new);
        let old = condition(chart, new.type_());
        old.is_some_and(|old| {
            old.status() == new.status() && old.reason() == new.reason() && old.message() == new.message()
        })
    };
    let is_news = !says_the_same(&ready);
    if is_news && has_failed {
        plan.warn(&chart.about(), reason, message.as_str());
    }
    // The CRD of k3s has no field for the generation.
    let observed = condition(chart, "Ready").map(Condition::observed_generation).filter(|observed| *observed != 0);
    let is_outdated = observed.is_some() && observed != chart.metadata.generation;
    let conditions = [make("JobCreated", has_job, false), make("Failed", has_failed, has_failed), ready];
    let job_name = has_job.then_some(&*job.name);
    if is_outdated || ChartStatus::of(&chart.status).job_name() != job_name || !conditions.iter().all(says_the_same) {
        let patch = json!({"status": {"jobName": job_name, "conditions": conditions}});
        let on_success = (is_news && !has_failed).then(|| normal(&chart.about(), reason, message.as_str()));
        plan.request(PlannedRequest { on_success, ..Action::patch_status(CHARTS, chart.key(), patch).into() });
    }
}

/// Plans the Event for a HelmChartConfig without a chart, such as one for the Traefik of k3s.
pub(super) fn report_unused(plan: &mut Plan, config: &Chart, now: Timestamp) {
    let created = config.metadata.creation_timestamp.as_ref().map_or(now, |time| time.0);
    let age = Duration::try_from(now.duration_since(created)).unwrap_or_default();
    if age < CHART_WAIT {
        plan.wake(CHART_WAIT.saturating_sub(age));
        return;
    }
    let about = reference_as(&CONFIGS.api_version(), "HelmChartConfig", &config.metadata);
    let message = format!("it has no effect without the HelmChart {}: create that, or delete this", config.key());
    plan.warn(&about, "NoHelmChart", message);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_config_without_a_chart_is_reported_after_a_while() {
        let metadata =
            json!({"namespace": "kube-system", "name": "traefik", "creationTimestamp": "2026-01-01T00:00:00Z"});
        let config: Chart = serde_json::from_value(json!({"metadata": metadata})).unwrap();
        let planned = |now: &str| {
            let mut plan = Plan::default();
            report_unused(&mut plan, &config, now.parse().unwrap());
            plan.to_string()
        };
        assert_eq!(planned("2026-01-01T00:00:10Z"), "wake after 20s\n");
        assert!(planned("2026-01-01T00:00:30Z").starts_with("say Warning NoHelmChart on traefik: "));
    }

    #[test]
    fn helms_error_is_taken_from_the_end_of_its_output() {
        let said = |output: &str| {
            helm_message(ContainerStateTerminated::of(&json!({"exitCode": 137, "message": output})), false)
        };
        assert_eq!(said("level=WARN msg=failed\nError: 1 error occurred:\n\t* no\n\n"), "1 error occurred: * no");
        assert_eq!(said("sh: helm: not found\n"), "sh: helm: not found");
        assert_eq!(said(""), "Helm ended with code 137 (Error)");
        assert_eq!(said(&"é".repeat(2000)).chars().count(), MESSAGE_CHARACTERS_MAX);
        let forbidden = r#"Error: secrets is forbidden: User "system:serviceaccount:a:helm-b" cannot list"#;
        assert!(said(forbidden).ends_with(RIGHTS_HINT));
    }
}

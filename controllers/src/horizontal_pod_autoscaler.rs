//! The HorizontalPodAutoscaler controller: decides on a number of replicas, with upstream's conditions and Events.
//!
//! [`reconcile`] is pure. Unlike the other controllers it needs more than the caches hold, so it has its own loop in the runtime,
//! which fetches the scale and the metrics and keeps each autoscaler's [`History`].

mod adapters;
mod behavior;
mod pods;
mod replicas;

use client::event_recorder::{Event, Severity};
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition, HorizontalPodAutoscalerStatus, MetricStatus,
};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use tokio::time::Instant;

use crate::meta::reference;
pub(crate) use adapters::{Samples, read_samples, series};
pub(crate) use behavior::History;
pub(crate) use pods::{Metrics, PodFacts, read_metrics};
use replicas::Calculator;

const ABLE_TO_SCALE: &str = "AbleToScale";
const SCALING_ACTIVE: &str = "ScalingActive";
const SCALING_LIMITED: &str = "ScalingLimited";
const SCALED_TO_ZERO: &str = "ScaledToZero";

/// What the runtime has collected about one autoscaler.
pub(crate) struct View<'a> {
    pub(crate) autoscaler: &'a HorizontalPodAutoscaler,
    /// `spec.replicas` of the target's scale.
    pub(crate) replicas: i32,
    /// Its `status.replicas`.
    pub(crate) running: i32,
    pub(crate) pods: Result<Vec<PodFacts>, SelectorProblem>,
    /// The error is the API server's message.
    pub(crate) metrics: Result<Metrics, String>,
    /// What adapters returned, in the order of `spec.metrics`.
    pub(crate) samples: Vec<Samples>,
    pub(crate) now: Timestamp,
    pub(crate) instant: Instant,
}

/// Why the target's pods are not known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SelectorProblem {
    Missing,
    Invalid(String),
    /// The selector, and all autoscalers that select some of its pods.
    Ambiguous(String, Vec<String>),
}

/// A change of the target's replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rescale {
    pub(crate) replicas: i32,
    pub(crate) reason: String,
}

/// What is to be written.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) status: HorizontalPodAutoscalerStatus,
    pub(crate) events: Vec<Event>,
    /// The runtime reports its result with [`Outcome::rescaled`].
    pub(crate) rescale: Option<Rescale>,
    about: ObjectReference,
    now: Timestamp,
}

impl Outcome {
    fn new(autoscaler: &HorizontalPodAutoscaler, now: Timestamp) -> Self {
        let mut status = autoscaler.status.clone().unwrap_or_default();
        status.observed_generation = autoscaler.metadata.generation;
        let about = reference(autoscaler);
        // Whole seconds, as the API stores them.
        let now = Timestamp::from_second(now.as_second()).unwrap_or(now);
        Self { status, events: Vec::new(), rescale: None, about, now }
    }

    /// When the target's scale cannot be read.
    pub(crate) fn without_scale(autoscaler: &HorizontalPodAutoscaler, error: &str, now: Timestamp) -> Self {
        let mut outcome = Self::new(autoscaler, now);
        outcome.record(Severity::Warning, "FailedGetScale", error.to_owned());
        let message = format!("the HPA controller was unable to get the target's current scale: {error}");
        outcome.set(ABLE_TO_SCALE, false, "FailedGetScale", message);
        outcome
    }

    /// Records what became of a change of replicas.
    pub(crate) fn rescaled(&mut self, rescale: &Rescale, result: Result<(), &str>) {
        let replicas = rescale.replicas;
        let message = format!("New size: {}; reason: {}", rescale.replicas, rescale.reason);
        if let Err(error) = result {
            self.record(Severity::Warning, "FailedRescale", format!("{message}; error: {error}"));
            let message = format!("the HPA controller was unable to update the target scale: {error}");
            return self.set(ABLE_TO_SCALE, false, "FailedUpdateScale", message);
        }
        self.record(Severity::Normal, "SuccessfulRescale", message);
        let message = format!("the HPA controller was able to update the target scale to {replicas}");
        self.set(ABLE_TO_SCALE, true, "SucceededRescale", message);
        self.set_scaled_to_zero(replicas == 0);
        self.status.desired_replicas = replicas;
        self.status.last_scale_time = Some(Time(self.now));
    }

    fn record(&mut self, severity: Severity, reason: &str, message: String) {
        self.events.push(Event { about: self.about.clone(), severity, reason: reason.to_owned(), message });
    }

    fn set_scaled_to_zero(&mut self, holds: bool) {
        if holds {
            self.set(SCALED_TO_ZERO, true, "ScaledToZero", "the HPA controller scaled the workload to zero");
        } else {
            self.set(SCALED_TO_ZERO, false, "NotScaledToZero", "the HPA controller did not scale the workload to zero");
        }
    }

    fn set(&mut self, kind: &str, holds: bool, reason: &str, message: impl Into<String>) {
        self.set_status(kind, if holds { "True" } else { "False" }, reason, message.into());
    }

    fn set_status(&mut self, kind: &str, status: &str, reason: &str, message: String) {
        let mut new = HorizontalPodAutoscalerCondition {
            type_: kind.to_owned(),
            status: status.to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message),
            last_transition_time: Some(Time(self.now)),
            observed_generation: self.status.observed_generation,
        };
        let conditions = self.status.conditions.get_or_insert_default();
        let Some(old) = conditions.iter_mut().find(|old| old.type_ == kind) else { return conditions.push(new) };
        if old.status == new.status {
            new.last_transition_time = old.last_transition_time.take();
        }
        *old = new;
    }
}

/// Whether someone other than the autoscaler has scaled the target to zero, which turns autoscaling off.
pub(crate) fn is_paused(autoscaler: &HorizontalPodAutoscaler, replicas: i32) -> bool {
    replicas == 0 && !has_chosen_zero(autoscaler)
}

/// Whether the stored status says that the autoscaler has scaled to zero, or is about to.
fn has_chosen_zero(autoscaler: &HorizontalPodAutoscaler) -> bool {
    let mut conditions = autoscaler.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == SCALED_TO_ZERO && condition.status != "False")
}

/// Decides on the replicas, and adds its recommendation to the history.
pub(crate) fn reconcile(view: &View<'_>, history: &mut History) -> Outcome {
    let current = view.replicas;
    let mut outcome = Outcome::new(view.autoscaler, view.now);
    outcome.status.current_replicas = Some(current).filter(|current| *current != 0);
    outcome.status.current_metrics = None;
    let message = "the HPA controller was able to get the target's current scale";
    outcome.set(ABLE_TO_SCALE, true, "SucceededGetScale", message);

    let mut desired = desired_scale(view, history, &mut outcome);

    // The intent is stored one sync before the last replica goes. If the status were written only afterwards, a change of
    // leader between the two writes would leave the workload paused for good.
    let is_recorded = has_chosen_zero(view.autoscaler);
    if current > 0 && desired.as_ref().is_some_and(|desired| desired.replicas == 0) {
        let message = "the HPA controller is about to scale the workload to zero".to_owned();
        outcome.set_status(SCALED_TO_ZERO, "Unknown", "ScalingToZero", message);
        desired = desired.filter(|_| is_recorded);
    } else if is_recorded {
        outcome.set_scaled_to_zero(current == 0);
    }

    match desired {
        Some(desired) if desired.replicas == current => outcome.status.desired_replicas = current,
        desired => outcome.rescale = desired,
    }
    outcome
}

/// The replicas that the target should have now; `None` if the metrics do not tell.
fn desired_scale(view: &View<'_>, history: &mut History, outcome: &mut Outcome) -> Option<Rescale> {
    let spec = &view.autoscaler.spec;
    let current = view.replicas;
    let min_replicas = spec.min_replicas.unwrap_or(1);
    let (replicas, reason) = if is_paused(view.autoscaler, current) {
        let message = "scaling is disabled since the replica count of the target is zero";
        outcome.set(SCALING_ACTIVE, false, "ScalingDisabled", message);
        (0, String::new())
    } else if current > spec.max_replicas {
        (spec.max_replicas, "Current number of replicas above Spec.MaxReplicas".to_owned())
    } else if current < min_replicas {
        (min_replicas, "Current number of replicas below Spec.MinReplicas".to_owned())
    } else {
        let (recommended, metric) = recommend(view, outcome)?;
        let reason = if recommended > current {
            format!("{metric} above target")
        } else {
            "All metrics below target".to_owned()
        };
        (moderate(view, history, recommended, outcome), reason)
    };
    Some(Rescale { replicas, reason })
}

/// The most replicas that any metric asks for, and that metric's name. While a metric is missing, never fewer than there are.
fn recommend(view: &View<'_>, outcome: &mut Outcome) -> Option<(i32, String)> {
    let pods = match &view.pods {
        Ok(pods) => pods,
        Err(problem) => {
            report_selector(problem, outcome);
            return None;
        }
    };
    let spec = &view.autoscaler.spec;
    let tolerances = behavior::tolerances(spec);
    let (current, running) = (view.replicas, view.running);
    let calculator = Calculator { pods, metrics: &view.metrics, current, running, tolerances, now: view.now };
    let none: Samples = Ok(Vec::new());
    let (mut most, mut failures, mut statuses) = (None::<(i32, String)>, Vec::new(), Vec::new());
    for (index, metric) in spec.metrics.iter().flatten().enumerate() {
        match calculator.propose(metric, view.samples.get(index).unwrap_or(&none)) {
            Ok(proposal) => {
                statuses.push(proposal.status);
                if most.as_ref().is_none_or(|(replicas, _)| proposal.replicas > *replicas) {
                    most = Some((proposal.replicas, proposal.name));
                }
            }
            Err(failure) => {
                statuses.push(MetricStatus::default());
                outcome.record(Severity::Warning, failure.reason, failure.message.clone());
                failures.push(failure);
            }
        }
    }
    let count = statuses.len();
    outcome.status.current_metrics = (count > 0).then_some(statuses);
    let most = most.filter(|(replicas, _)| failures.is_empty() || *replicas >= view.replicas);
    if let Some((_, name)) = &most {
        let message = format!("the HPA was able to successfully calculate a replica count from {name}");
        outcome.set(SCALING_ACTIVE, true, "ValidMetricFound", message);
    } else if let Some(first) = failures.first() {
        let message = format!("the HPA was unable to compute the replica count: {}", first.message);
        outcome.set(SCALING_ACTIVE, false, first.reason, message);
        let (invalid, metric, error) = (failures.len(), &first.metric, &first.message);
        let message = format!(
            "invalid metrics ({invalid} invalid out of {count}), first error is: failed to get {metric} metric value: {error}"
        );
        outcome.record(Severity::Warning, "FailedComputeMetricsReplicas", message);
    }
    most
}

fn report_selector(problem: &SelectorProblem, outcome: &mut Outcome) {
    let (reason, error) = match problem {
        SelectorProblem::Missing => ("SelectorRequired", "selector is required".to_owned()),
        SelectorProblem::Invalid(error) => (
            "InvalidSelector",
            format!("couldn't convert selector into a corresponding internal selector object: {error}"),
        ),
        SelectorProblem::Ambiguous(selector, autoscalers) => (
            "AmbiguousSelector",
            format!("pods by selector {selector} are controlled by multiple HPAs: [{}]", autoscalers.join(" ")),
        ),
    };
    if *problem == SelectorProblem::Missing {
        outcome.set(SCALING_ACTIVE, false, "InvalidSelector", "the HPA target's scale is missing a selector");
    } else {
        outcome.set(SCALING_ACTIVE, false, reason, error.clone());
    }
    outcome.record(Severity::Warning, reason, error.clone());
    outcome.record(Severity::Warning, "FailedComputeMetricsReplicas", error);
}

/// Applies the stabilization windows, then the policies and bounds.
fn moderate(view: &View<'_>, history: &mut History, recommended: i32, outcome: &mut Outcome) -> i32 {
    let (spec, current) = (&view.autoscaler.spec, view.replicas);
    let stabilized = history.stabilize(spec, current, recommended, view.instant);
    let (reason, message) = if stabilized == recommended {
        ("ReadyForNewScale", "recommended size matches current size")
    } else if stabilized < recommended {
        (
            "ScaleUpStabilized",
            "recent recommendations were lower than current one, applying the lowest recent recommendation",
        )
    } else {
        (
            "ScaleDownStabilized",
            "recent recommendations were higher than current one, applying the highest recent recommendation",
        )
    };
    outcome.set(ABLE_TO_SCALE, true, reason, message);
    let (replicas, limit) = history.limit(spec, current, stabilized, view.instant);
    outcome.set(SCALING_LIMITED, replicas != stabilized, limit.reason, limit.message);
    replicas
}

#[cfg(test)]
mod tests;

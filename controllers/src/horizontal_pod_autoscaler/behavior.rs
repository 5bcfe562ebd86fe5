//! `spec.behavior`: tolerances, stabilization windows and scaling policies, and the history that they need.

use std::time::Duration;

use k8s_openapi::api::autoscaling::v2::{HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscalerSpec};
use tokio::time::Instant;

use super::pods::milli;

const TOLERANCE: f64 = 0.1;
const SCALE_DOWN_WINDOW_SECONDS: i32 = 300;
/// Without `spec.behavior`, replicas may double or rise to four once in this time, which is upstream's sync period.
const DEFAULT_SCALE_UP_PERIOD_SECONDS: i32 = 15;
/// The most that validation allows for a policy.
const POLICY_PERIOD_MAX: Duration = Duration::from_secs(1800);

/// How far the ratio of usage to target may be from 1 without a change.
#[derive(Debug, Clone, Copy)]
pub(super) struct Tolerances {
    down: f64,
    up: f64,
}

impl Tolerances {
    pub(super) fn contain(self, ratio: f64) -> bool {
        (1.0 - self.down..=1.0 + self.up).contains(&ratio)
    }
}

pub(super) fn tolerances(spec: &HorizontalPodAutoscalerSpec) -> Tolerances {
    let of = |rules: Option<&HPAScalingRules>| {
        let given = rules.and_then(|rules| milli(&rules.tolerance.as_ref()?.0));
        given.map_or(TOLERANCE, |milli| milli as f64 / 1000.0)
    };
    Tolerances { down: of(scale_down(spec)), up: of(scale_up(spec)) }
}

fn scale_up(spec: &HorizontalPodAutoscalerSpec) -> Option<&HPAScalingRules> {
    spec.behavior.as_ref()?.scale_up.as_ref()
}

fn scale_down(spec: &HorizontalPodAutoscalerSpec) -> Option<&HPAScalingRules> {
    spec.behavior.as_ref()?.scale_down.as_ref()
}

fn seconds(seconds: i32) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}

/// Drops the fraction, and saturates.
#[expect(clippy::cast_possible_truncation, reason = "that is its purpose")]
pub(super) fn whole(number: f64) -> i32 {
    number as i32
}

/// The reason and message of the condition ScalingLimited.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limit {
    pub(super) reason: &'static str,
    pub(super) message: &'static str,
}

const WITHIN_RANGE: Limit =
    Limit { reason: "DesiredWithinRange", message: "the desired count is within the acceptable range" };
const TOO_MANY: Limit =
    Limit { reason: "TooManyReplicas", message: "the desired replica count is more than the maximum replica count" };
const TOO_FEW: Limit =
    Limit { reason: "TooFewReplicas", message: "the desired replica count is less than the minimum replica count" };
const SCALE_UP: Limit = Limit {
    reason: "ScaleUpLimit",
    message: "the desired replica count is increasing faster than the maximum scale rate",
};
const SCALE_DOWN: Limit = Limit {
    reason: "ScaleDownLimit",
    message: "the desired replica count is decreasing faster than the maximum scale rate",
};

/// What one autoscaler has recommended and done under the present leader.
#[derive(Debug, Default)]
pub(crate) struct History {
    recommendations: Vec<(Instant, i32)>,
    /// Replicas added, or removed if negative.
    changes: Vec<(Instant, i32)>,
}

impl History {
    /// What was recommended before is unknown, so the present count stands for it, and holds for a whole window.
    pub(crate) fn starting_at(replicas: i32, now: Instant) -> Self {
        Self { recommendations: vec![(now, replicas)], changes: Vec::new() }
    }

    pub(crate) fn record_change(&mut self, from: i32, to: i32, now: Instant) {
        self.changes.retain(|(at, _)| now.duration_since(*at) < POLICY_PERIOD_MAX);
        self.changes.push((now, to.saturating_sub(from)));
    }

    /// Records a recommendation. Replicas rise only to the lowest one in the scale-up window, and fall only to the highest
    /// one in the scale-down window.
    pub(super) fn stabilize(
        &mut self,
        spec: &HorizontalPodAutoscalerSpec,
        current: i32,
        recommended: i32,
        now: Instant,
    ) -> i32 {
        let window = |rules: Option<&HPAScalingRules>, default: i32| {
            seconds(rules.and_then(|rules| rules.stabilization_window_seconds).unwrap_or(default))
        };
        let (up, down) = (window(scale_up(spec), 0), window(scale_down(spec), SCALE_DOWN_WINDOW_SECONDS));
        self.recommendations.retain(|(at, _)| now.duration_since(*at) < up.max(down));
        let (mut lowest, mut highest) = (recommended, recommended);
        for (at, earlier) in &self.recommendations {
            let age = now.duration_since(*at);
            lowest = if age < up { lowest.min(*earlier) } else { lowest };
            highest = if age < down { highest.max(*earlier) } else { highest };
        }
        self.recommendations.push((now, recommended));
        if spec.behavior.is_some() { current.clamp(lowest, highest) } else { highest }
    }

    /// The count nearest to `desired` that policies and bounds allow.
    pub(super) fn limit(
        &self,
        spec: &HorizontalPodAutoscalerSpec,
        current: i32,
        desired: i32,
        now: Instant,
    ) -> (i32, Limit) {
        let (limit, why) = if desired > current {
            let allowed = match scale_up(spec) {
                Some(rules) => self.allowed(rules, current, 1, now),
                None => self
                    .replicas_before(DEFAULT_SCALE_UP_PERIOD_SECONDS, current, now)
                    .saturating_mul(2)
                    .max(4)
                    .max(current),
            };
            if allowed < spec.max_replicas { (allowed, SCALE_UP) } else { (spec.max_replicas, TOO_MANY) }
        } else {
            let min_replicas = spec.min_replicas.unwrap_or(1);
            let allowed = scale_down(spec).map_or(0, |rules| self.allowed(rules, current, -1, now));
            if allowed > min_replicas { (allowed, SCALE_DOWN) } else { (min_replicas, TOO_FEW) }
        };
        let is_beyond = if desired > current { desired > limit } else { desired < limit };
        if is_beyond { (limit, why) } else { (desired, WITHIN_RANGE) }
    }

    /// How far the policies let the count move in a direction, which is 1 or -1.
    fn allowed(&self, rules: &HPAScalingRules, current: i32, direction: i32, now: Instant) -> i32 {
        let step = |policy: &HPAScalingPolicy| {
            let (before, value) =
                (self.replicas_before(policy.period_seconds, current, now), policy.value.saturating_mul(direction));
            let scaled = f64::from(before) * (1.0 + f64::from(value) / 100.0);
            let reach = match policy.type_.as_str() {
                // No percentage of zero replicas would ever allow the first.
                "Percent" if direction > 0 => whole(scaled.ceil()).max(1),
                "Percent" => whole(scaled),
                _ => before.saturating_add(value),
            };
            reach.saturating_sub(current).saturating_mul(direction).max(0)
        };
        let steps = rules.policies.iter().flatten().map(step);
        let step = match rules.select_policy.as_deref() {
            Some("Disabled") => None,
            Some("Min") => steps.min(),
            _ => steps.max(),
        };
        current.saturating_add(step.unwrap_or(0) * direction)
    }

    /// The count at the beginning of a period that ends now.
    fn replicas_before(&self, period_seconds: i32, current: i32, now: Instant) -> i32 {
        let recent = self.changes.iter().filter(|(at, _)| now.duration_since(*at) < seconds(period_seconds));
        recent.fold(current, |replicas, (_, change)| replicas.saturating_sub(*change))
    }
}

//! TaintToleration: rejects nodes with untolerated NoSchedule or NoExecute taints, and scores PreferNoSchedule lower.

use client::matching::is_tolerated;

use crate::plugin::{Change, Cycle, Filter, Reason, Score, Target, normalize};
use crate::rejection::Rejection;

/// See the module's documentation.
pub struct TaintToleration;

impl Filter for TaintToleration {
    fn name(&self) -> &'static str {
        "TaintToleration"
    }

    fn filter(&self, cycle: &Cycle<'_>, target: Target<'_>) -> Vec<Reason> {
        let mut hard = target.facts.taints.iter().filter(|taint| taint.effect != "PreferNoSchedule");
        if hard.all(|taint| is_tolerated(cycle.pod.spec, taint)) {
            return Vec::new();
        }
        vec![Rejection::Taint.into()]
    }

    fn wakes_on(&self, change: Change) -> bool {
        matches!(change, Change::NodeAdded | Change::NodeTaints)
    }
}

impl Score for TaintToleration {
    fn name(&self) -> &'static str {
        "TaintToleration"
    }

    fn weight(&self) -> i64 {
        3
    }

    fn score(&self, cycle: &Cycle<'_>, target: Target<'_>) -> i64 {
        let soft = target.facts.taints.iter().filter(|taint| taint.effect == "PreferNoSchedule");
        let count = soft.filter(|taint| !is_tolerated(cycle.pod.spec, taint)).count();
        i64::try_from(count).unwrap_or(i64::MAX)
    }

    fn normalize(&self, _cycle: &Cycle<'_>, scores: &mut [i64]) {
        normalize(scores, true);
    }
}

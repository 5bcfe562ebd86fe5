//! TaintToleration: rejects nodes with untolerated NoSchedule or NoExecute taints, and scores PreferNoSchedule lower.

use client::matching::is_tolerated;
use k8s_openapi::api::core::v1::PodSpec;

use crate::plugin::Refusal;
use crate::rejection::Rejection;
use crate::snapshot::NodeFacts;

/// Refuses a node with a taint that keeps the pod away.
pub(crate) fn filter(spec: &PodSpec, node: &NodeFacts) -> Option<Refusal> {
    let mut hard = node.taints.iter().filter(|taint| taint.effect != "PreferNoSchedule");
    hard.any(|taint| !is_tolerated(spec, taint)).then(|| Refusal::lasting(Rejection::Taint))
}

/// How many of the node's `PreferNoSchedule` taints the pod does not tolerate. Fewer are better.
pub(crate) fn untolerated(spec: &PodSpec, node: &NodeFacts) -> i64 {
    let soft = node.taints.iter().filter(|taint| taint.effect == "PreferNoSchedule");
    let count = soft.filter(|taint| !is_tolerated(spec, taint)).count();
    i64::try_from(count).unwrap_or(i64::MAX)
}

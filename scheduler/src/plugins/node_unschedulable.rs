//! NodeUnschedulable: rejects cordoned nodes, unless the pod tolerates that taint.

use client::matching::is_tolerated;
use k8s_openapi::api::core::v1::{PodSpec, Taint};

use crate::plugin::Refusal;
use crate::rejection::Rejection;
use crate::snapshot::NodeFacts;

/// Refuses a cordoned node, unless the pod tolerates that.
pub(crate) fn filter(spec: &PodSpec, node: &NodeFacts) -> Option<Refusal> {
    let taint = || Taint {
        key: "node.kubernetes.io/unschedulable".to_owned(),
        effect: "NoSchedule".to_owned(),
        ..Taint::default()
    };
    (node.unschedulable && !is_tolerated(spec, &taint())).then(|| Refusal::lasting(Rejection::Cordoned))
}

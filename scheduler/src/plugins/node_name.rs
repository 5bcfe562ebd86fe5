//! NodeName: a pod that names a node can run only there.

use k8s_openapi::api::core::v1::PodSpec;

use crate::plugin::Refusal;
use crate::rejection::Rejection;
use crate::snapshot::NodeFacts;

/// Refuses every node but the one that the pod names.
pub(crate) fn filter(spec: &PodSpec, node: &NodeFacts) -> Option<Refusal> {
    let wanted = spec.node_name.as_deref().filter(|name| !name.is_empty())?;
    (*wanted != *node.name).then(|| Refusal::lasting(Rejection::NodeName))
}

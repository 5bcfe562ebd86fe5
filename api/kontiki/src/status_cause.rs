//! The reasons in `details.causes` of a Status by which our programs tell refusals with the same code apart.

use kube::core::Status;

/// With 401: the node's Node was deleted, or another machine has joined under its name. Its pods may run elsewhere now.
pub const NODE_DISMISSED: &str = "NodeDismissed";
/// With 409: the pod of a Binding has a node already.
pub const ALREADY_BOUND: &str = "AlreadyBound";

/// Whether one of the causes of `status` has this reason.
pub fn has(status: &Status, reason: &str) -> bool {
    status.details.iter().flat_map(|details| &details.causes).any(|cause| cause.reason == reason)
}

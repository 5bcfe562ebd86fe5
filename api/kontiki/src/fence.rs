//! Pod fencing: the names and times that the API server, the controllers and the node agent must agree on.

use std::time::Duration;

/// On a pod, `"true"` asks its node to kill it when the node cannot renew its Lease.
pub const ANNOTATION: &str = "kontiki.io/fence";
/// The pod condition by which the node says whether it enforces [`ANNOTATION`].
pub const CONDITION: &str = "kontiki.io/FenceArmed";
/// On a node's Lease, the `renewTime` of the last renewal by an agent that enforces [`ANNOTATION`].
pub const HEARTBEAT_ANNOTATION: &str = "kontiki.io/fence-heartbeat-time";

/// How long a fenced pod may run after the last acknowledged renewal of its node's Lease was sent.
pub fn timeout(lease_duration: Duration) -> Duration {
    lease_duration.saturating_mul(3)
}

/// The value of [`ANNOTATION`]; `None` if it is neither `true` nor `false`.
pub fn parse(value: &str) -> Option<bool> {
    value.parse().ok()
}

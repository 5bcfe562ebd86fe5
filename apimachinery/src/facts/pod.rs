//! Whether a pod is a mirror pod or has ended, and the names of its ephemeral claims.

/// A pod with this annotation, whatever its value, stands for a static pod. No node runs it.
pub const MIRROR: &str = "kubernetes.io/config.mirror";

/// Whether a pod in this phase has ended for good, and so holds no resources, ports or quota.
pub fn is_terminal(phase: &str) -> bool {
    matches!(phase, "Succeeded" | "Failed")
}

/// The name of the claim that is created for an ephemeral volume of a pod.
pub fn ephemeral_claim_name(pod: &str, volume: &str) -> String {
    format!("{pod}-{volume}")
}
